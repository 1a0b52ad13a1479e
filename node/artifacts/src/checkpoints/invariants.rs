//! What holds for every checkpoint message. A property test and `make fuzz` both check it.

use super::message::{CheckpointError, decode, digest_of_message, encode};
use atelier_proto::peer::v1 as pb;
use atelier_state::limits::{ARTIFACTS_MAX, HOLDERS_MAX};
use futures_util::FutureExt;
use prost::Message;

/// Checks a message with the digest that it has, and again with the right one.
pub(crate) fn check(bytes: &[u8]) {
    let Ok(mut message) = pb::Checkpoint::decode(bytes) else { return };
    let digest = ready(digest_of_message(&message)).0.to_vec();
    if message.digest != digest {
        assert_eq!(ready(decode(message.clone())), Err(CheckpointError::Digest));
    }
    message.digest = digest.into();
    match ready(decode(message.clone())) {
        Ok(checkpoint) => {
            assert!(checkpoint.pictures.len() <= ARTIFACTS_MAX);
            assert!(checkpoint.pictures.iter().all(|image| image.holders.len() <= HOLDERS_MAX));
            assert_eq!(checkpoint.pictures.len(), checkpoint.point.image as usize);
            assert_eq!(ready(decode(ready(encode(&checkpoint)))), Ok(checkpoint));
        }
        Err(error) => assert!(error.to_string().len() < 200, "{error}"),
    }
}

fn ready<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("a small checkpoint is hashed without waiting")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_damaged_checkpoint_is_refused_or_within_the_limits(
            images in 0..=ARTIFACTS_MAX + 1,
            holders in 0..=HOLDERS_MAX as u64 + 1,
            damage in vec(any::<(Index, u8)>(), 0..3),
        ) {
            let image = pb::ArtifactRef {
                digest: vec![1; 32].into(),
                holders: (0..holders).collect(),
                ..Default::default()
            };
            let message = pb::Checkpoint {
                job: vec![2; 16].into(),
                order: vec![3; 32].into(),
                image: images as u32,
                latents: vec![0; 8].into(),
                pictures: vec![image; images],
                ..Default::default()
            };
            let mut bytes = message.encode_to_vec();
            for (at, byte) in damage {
                *at.get_mut(&mut bytes) = byte;
            }
            check(&bytes);
        }
    }
}
