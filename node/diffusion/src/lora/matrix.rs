//! A LoRA's matrices on the host, decoded to f32.

use std::ops::Range;

use burn_tensor::backend::Backend;
use burn_tensor::{DType, Tensor, TensorData};
use half::{bf16, f16};
use safetensors::Dtype;
use safetensors::tensor::TensorView;

/// A non-empty matrix in row-major order that maps `columns` inputs to `rows` outputs.
#[derive(Debug, Clone)]
pub(super) struct Matrix {
    pub(super) values: Vec<f32>,
    pub(super) rows: usize,
    pub(super) columns: usize,
}

impl Matrix {
    /// Copies a range of rows.
    pub(super) fn slice(&self, rows: Range<usize>) -> Self {
        let values = self.values[rows.start * self.columns..rows.end * self.columns].to_vec();
        Self { values, rows: rows.len(), columns: self.columns }
    }

    pub(super) fn each_row(&self) -> impl Iterator<Item = &[f32]> {
        self.values.chunks(self.columns)
    }

    /// Multiplies a vector by the matrix.
    pub(super) fn apply(&self, x: &[f32]) -> Vec<f32> {
        let dot = |row: &[f32]| row.iter().zip(x).map(|(a, b)| a * b).sum();
        self.each_row().map(dot).collect()
    }

    /// Scales the matrix and rounds it to the type that the file stores it in.
    ///
    /// The rounding is the reference's: diffusers converts such files by scaling the stored matrix,
    /// and where the factor is no power of two the difference passes the parity tolerance a
    /// hundredfold.
    pub(super) fn scale_as(&mut self, factor: f32, dtype: Dtype) {
        for value in &mut self.values {
            *value = match dtype {
                Dtype::BF16 => bf16::from_f32(*value * factor).to_f32(),
                Dtype::F16 => f16::from_f32(*value * factor).to_f32(),
                _ => *value * factor,
            };
        }
    }

    /// Copies the scaled matrix to a device.
    pub(super) fn tensor<B: Backend>(
        &self,
        scale: f32,
        (device, dtype): (&B::Device, DType),
    ) -> Tensor<B, 2> {
        let values: Vec<f32> = self.values.iter().map(|value| scale * value).collect();
        let data = TensorData::new(values, [self.rows, self.columns]);
        Tensor::<B, 2>::from_data(data, (device, DType::F32)).cast(dtype)
    }
}

/// Decodes a floating-point tensor; `None` for any other type.
fn floats(view: &TensorView) -> Option<Vec<f32>> {
    let bytes = view.data();
    Some(match view.dtype() {
        Dtype::F64 => decode(bytes, |b| f64::from_le_bytes(b) as f32),
        Dtype::F32 => decode(bytes, f32::from_le_bytes),
        Dtype::BF16 => decode(bytes, |b| bf16::from_le_bytes(b).to_f32()),
        Dtype::F16 => decode(bytes, |b| f16::from_le_bytes(b).to_f32()),
        Dtype::F8_E5M2 => decode(bytes, |[b]| f16::from_le_bytes([0, b]).to_f32()),
        Dtype::F8_E4M3 => decode(bytes, |[b]| e4m3(b)),
        _ => return None,
    })
}

/// Decodes a floating-point or integer tensor; `None` for any other type.
pub(super) fn numbers(view: &TensorView) -> Option<Vec<f32>> {
    let bytes = view.data();
    Some(match view.dtype() {
        Dtype::I64 => decode(bytes, |b| i64::from_le_bytes(b) as f32),
        Dtype::U64 => decode(bytes, |b| u64::from_le_bytes(b) as f32),
        Dtype::I32 => decode(bytes, |b| i32::from_le_bytes(b) as f32),
        Dtype::U32 => decode(bytes, |b| u32::from_le_bytes(b) as f32),
        Dtype::I16 => decode(bytes, |b| i16::from_le_bytes(b).into()),
        Dtype::U16 => decode(bytes, |b| u16::from_le_bytes(b).into()),
        Dtype::I8 => decode(bytes, |b| i8::from_le_bytes(b).into()),
        Dtype::U8 => decode(bytes, |b| u8::from_le_bytes(b).into()),
        _ => return floats(view),
    })
}

fn decode<const N: usize>(bytes: &[u8], value: impl Fn([u8; N]) -> f32) -> Vec<f32> {
    bytes.as_chunks().0.iter().copied().map(value).collect()
}

/// Decodes `torch.float8_e4m3fn` by moving its bits into an F16, whose exponent bias is 8 higher.
fn e4m3(byte: u8) -> f32 {
    let (sign, magnitude) = (u16::from(byte & 0x80), u16::from(byte & 0x7f));
    if magnitude == 0x7f {
        return f32::NAN;
    }
    f16::from_bits((sign << 8) | (magnitude << 7)).to_f32() * 256.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_numeric_type_is_decoded() {
        let cases: [(Dtype, &[u8], f32); 15] = [
            (Dtype::F64, &2.5_f64.to_le_bytes(), 2.5),
            (Dtype::F32, &2.5_f32.to_le_bytes(), 2.5),
            (Dtype::BF16, &[0x20, 0x40], 2.5),
            (Dtype::F16, &[0x00, 0x41], 2.5),
            (Dtype::F8_E5M2, &[0x41], 2.5),
            (Dtype::F8_E4M3, &[0xfe], -448.0),
            (Dtype::F8_E4M3, &[0x01], 1.0 / 512.0),
            (Dtype::I64, &(-300_i64).to_le_bytes(), -300.0),
            (Dtype::U64, &300_u64.to_le_bytes(), 300.0),
            (Dtype::I32, &(-300_i32).to_le_bytes(), -300.0),
            (Dtype::U32, &300_u32.to_le_bytes(), 300.0),
            (Dtype::I16, &(-300_i16).to_le_bytes(), -300.0),
            (Dtype::U16, &300_u16.to_le_bytes(), 300.0),
            (Dtype::I8, &[0xfe], -2.0),
            (Dtype::U8, &[0xfe], 254.0),
        ];
        for (dtype, bytes, expected) in cases {
            let view = TensorView::new(dtype, vec![], bytes).expect("a scalar");
            assert_eq!(numbers(&view), Some(vec![expected]), "{dtype:?}");
        }
    }
}
