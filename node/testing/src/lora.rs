//! A small LoRA for any model of the family.

/// The layers that it changes, which even the bundled model has.
const LAYERS: usize = 4;

/// Returns a safetensors file with a LoRA of rank 1 for the values of the first layers of a stack,
/// such as `layers`, in a transformer of width `dim`.
#[must_use]
pub fn lora(stack: &str, dim: usize, value: f32) -> Vec<u8> {
    let (mut head, mut data) = (Vec::new(), Vec::<u8>::new());
    for layer in 0..LAYERS {
        for (part, shape) in [("lora_A", [1, dim]), ("lora_B", [dim, 1])] {
            let begin = data.len();
            // Not all the same: a norm stands before each layer.
            let sign = |at: usize| if at.is_multiple_of(3) { -value } else { value };
            data.extend((0..dim).flat_map(|at| sign(at).to_le_bytes()));
            let name = format!("transformer.{stack}.{layer}.attention.to_v.{part}.weight");
            let offsets = [begin, data.len()];
            head.push(format!(
                r#""{name}":{{"dtype":"F32","shape":{shape:?},"data_offsets":{offsets:?}}}"#
            ));
        }
    }
    let head = format!("{{{}}}", head.join(","));
    [&(head.len() as u64).to_le_bytes()[..], head.as_bytes(), &data].concat()
}
