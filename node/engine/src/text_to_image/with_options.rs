//! A job's parameters together with its options, which `atelier_prompt::options` defines.

use super::{KINDS, ParametersError, TEXT_TO_IMAGE_5_KIND, TextToImage};
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use bytes::Bytes;
use prost::Message;

const _: () = assert!(options::LEVEL == atelier_state::features::JOB_OPTIONS);

/// Reads the bytes that a job carries, with its options.
///
/// # Errors
/// [`ParametersError::Kind`] and [`ParametersError::Malformed`].
pub fn decode_whole(kind: &str, parameters: &[u8]) -> Result<wire::TextToImage, ParametersError> {
    if !KINDS.contains(&kind) {
        return Err(ParametersError::Kind(kind.to_owned()));
    }
    wire::TextToImage::decode(parameters).map_err(|it| ParametersError::Malformed(it.to_string()))
}

/// Returns the kind and the bytes of a job with these parameters and the options of `request`.
pub fn encode_whole(parameters: &TextToImage, request: wire::TextToImage) -> (&'static str, Bytes) {
    if !options::are_set(&request) {
        return (parameters.kind(), parameters.encode());
    }
    let wire::TextToImage { sampling, control, upscale, .. } = request;
    let whole = wire::TextToImage { sampling, control, upscale, ..parameters.to_wire() };
    (TEXT_TO_IMAGE_5_KIND, whole.encode_to_vec().into())
}

pub use options::{skips_first_pass, values as option_values};

#[cfg(test)]
mod tests {
    use super::super::{TEXT_TO_IMAGE_KIND, loras_of, pictures_of};
    use super::*;
    use atelier_state::Digest;

    #[test]
    fn options_make_the_fifth_kind_and_name_their_files() {
        let plain = TextToImage { prompt: "a cat".to_owned(), ..Default::default() };
        assert_eq!(encode_whole(&plain, plain.to_wire()), (TEXT_TO_IMAGE_KIND, plain.encode()));

        let control = |byte, image: String| {
            let file = Some(wire::Blob { digest: Digest([byte; 32]).to_string(), bytes: 9 });
            Some(wire::Control { name: "union".to_owned(), image, file, ..Default::default() })
        };
        let upscale =
            Some(wire::Upscale { control: control(2, String::new()), ..Default::default() });
        let control = control(1, Digest([3; 32]).to_string());
        let request = wire::TextToImage { control, upscale, ..plain.to_wire() };
        let (kind, bytes) = encode_whole(&plain, request.clone());
        assert_eq!((kind, decode_whole(kind, &bytes)), (TEXT_TO_IMAGE_5_KIND, Ok(request)));
        assert_eq!(pictures_of(kind, &bytes), [Digest([3; 32])]);
        let files = loras_of(kind, &bytes).into_iter().map(|files| files.weights.digest);
        assert_eq!(Vec::from_iter(files), [Digest([1; 32]), Digest([2; 32])]);
    }
}
