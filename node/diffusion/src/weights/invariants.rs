//! What holds for every GGUF header. A property test and `make fuzz` both check it.

use super::gguf::{self, Value};

/// Checks that nothing is made of a header that the file is too short for.
pub(crate) fn check(file: &[u8]) {
    let Ok(header) = gguf::read(file) else { return };
    assert!(header.metadata.len() + header.tensors.len() <= file.len() / 13);
    for value in header.metadata.values() {
        let lengths =
            [value.texts(file).map(|it| it.len()), value.numbers(file).map(|it| it.len())];
        assert!(lengths.into_iter().flatten().all(|length| length <= file.len()));
        assert!(Value::text(value).is_none_or(|text| text.len() <= 3 * file.len()));
    }
    for tensor in header.tensors {
        assert!(tensor.shape.len() <= 8 && tensor.name.len() <= 3 * file.len(), "{tensor:?}");
        assert!(tensor.start >= 24, "{tensor:?} starts in the header");
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    const SEED: &[u8] = include_bytes!("../../../../simulation/fuzz/seeds/model_header/gguf");

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 5_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_damaged_gguf_header_is_refused_or_bounded(damage in vec(any::<(Index, u8)>(), 0..4)) {
            let mut file = SEED.to_vec();
            prop_assert!(super::gguf::read(&file).is_ok());
            for (at, byte) in damage {
                *at.get_mut(&mut file) = byte;
            }
            super::check(&file);
        }
    }
}
