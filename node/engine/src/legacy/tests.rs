//! The released names work, and a job's bytes are those that a release stored.

use crate::port::EngineInfo;
use crate::process::frame::write_frame;
use crate::process::{DrawSource, EngineServer};
use crate::text_to_image::{JobSpec, TextToImage, decode_whole, encode_whole};
use atelier_proto::client::v1 as wire;
use atelier_proto::engine::v1::{self as engine, engine_request::Request};
use proptest::prelude::*;
use proptest::{collection, option};
use prost::Message;

fn blob() -> impl Strategy<Value = wire::Blob> {
    ("[0-9a-fA-F]{64}", any::<u64>()).prop_map(|(digest, bytes)| wire::Blob { digest, bytes })
}

fn lora() -> impl Strategy<Value = wire::Lora> {
    let files = (blob(), option::of(blob()))
        .prop_map(|(weights, config)| wire::LoraFiles { weights: Some(weights), config });
    ("[a-zA-Z]{1,9}", 0.1..9.0_f64, option::of(files))
        .prop_map(|(name, weight, files)| wire::Lora { name, weight, files })
}

/// The encoder of 0.2.0: the first nine fields pass through [`TextToImage`].
fn released(request: wire::TextToImage) -> (&'static str, Vec<u8>) {
    let images = request.images.max(1);
    let old = TextToImage::from_wire(wire::TextToImage { images, ..request.clone() });
    let old = old.expect("valid digests");
    let wire::TextToImage { sampling, control, upscale, .. } = request;
    let kind = match (&old.guidance, &old.source, &old.loras[..]) {
        _ if sampling.is_some() || control.is_some() || upscale.is_some() => "text_to_image/v5",
        (None, None, []) => "text_to_image/v1",
        (_, _, []) => "text_to_image/v2",
        (_, _, loras) if loras.iter().any(|lora| lora.files.is_some()) => "text_to_image/v4",
        _ => "text_to_image/v3",
    };
    (kind, wire::TextToImage { sampling, control, upscale, ..old.to_wire() }.encode_to_vec())
}

proptest! {
    #[test]
    fn a_job_is_stored_as_the_release_stored_it(
        (prompt, width, steps, seed, images) in
            (".{0,40}", 4..64_u32, 0..50_u32, any::<u32>(), 0..4_u32),
        guidance in option::of((0.1..30.0_f32, ".{0,9}")),
        source in option::of((blob(), 0..3_u8, option::of(blob()))),
        loras in collection::vec(lora(), 0..3),
        shift in option::weighted(0.2, 1.0..9.0_f64),
        control in option::weighted(0.2, blob()),
        factor in option::weighted(0.2, 1.0..2.0_f64),
    ) {
        let request = wire::TextToImage {
            guidance: guidance
                .map(|(scale, negative_prompt)| wire::Guidance { scale, negative_prompt }),
            source: source.map(|(image, halves, mask)| wire::Source {
                image: image.digest,
                strength: f64::from(halves) / 2.0,
                mask: mask.unwrap_or_default().digest,
            }),
            sampling: shift.map(|shift| wire::Sampling { shift, ..Default::default() }),
            control: control.map(|it| wire::Control { file: Some(it), ..Default::default() }),
            upscale: factor.map(|factor| wire::Upscale { factor, ..Default::default() }),
            ..wire::TextToImage { prompt, steps, images, loras, ..Default::default() }
        };
        let request = wire::TextToImage { width: 16 * width, seed: seed.into(), ..request };
        let job = JobSpec::new(request.clone()).expect("valid");
        let (kind, bytes) = (job.kind(), job.encode());
        prop_assert_eq!((kind, bytes.to_vec()), released(request.clone()));

        let old = TextToImage::decode(kind, &bytes).expect("a job");
        prop_assert_eq!(old.validate(), Ok(()));
        prop_assert_eq!(decode_whole(kind, &bytes), Ok(job.into_wire()));
        prop_assert_eq!(encode_whole(&old, request), (kind, bytes));
    }
}

/// Ends only when its sender is dropped. An engine stops its work at the end of the requests.
struct Open(std::sync::mpsc::Receiver<()>);

impl std::io::Read for Open {
    fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
        let _ = self.0.recv();
        Ok(0)
    }
}

#[test]
fn a_released_engine_gets_what_a_released_node_sends() {
    let digest = "ab".repeat(32);
    let file = Some(wire::Blob { digest: digest.clone(), bytes: 9 });
    let control = Some(wire::Control { file, ..Default::default() });
    let upscale = wire::Upscale { width: 128, height: 128, control, ..Default::default() };
    let options = engine::Options {
        upscale: Some(upscale),
        skips_first_pass: true,
        paths: [(digest, "/tile".to_owned())].into(),
        ..Default::default()
    };
    let source = DrawSource { image: vec![7].into(), strength: 0.6, mask: None };
    let draw = engine::Draw {
        prompt: "a cat".to_owned(),
        source: Some(engine::Source { image: vec![7].into(), strength: 0.6, ..Default::default() }),
        options: Some(options.clone()),
        ..Default::default()
    };
    let mut frame = Vec::new();
    let request = engine::EngineRequest { request: Some(Request::Draw(draw)) };
    write_frame(&mut frame, &request).expect("written");
    let (open, closed) = std::sync::mpsc::channel();
    let requests = std::io::Read::chain(std::io::Cursor::new(frame), Open(closed));
    let (class, model, files) = Default::default();
    let info = EngineInfo { class, model, serves: None, images: None, files };
    let (mut open, mut got) = (Some(open), None);
    let server = EngineServer::new(std::io::sink());
    let served = server.serve_with_options(requests, &info, |order, options, _| {
        got = Some((order.prompt.clone(), order.source.clone(), options.clone()));
        open.take();
        Ok(())
    });
    served.expect("the requests have ended");
    assert_eq!(got, Some(("a cat".to_owned(), Some(source), options)));
}
