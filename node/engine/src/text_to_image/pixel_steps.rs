//! The size of a job, for usage totals and for the scaling signal.

use super::JobSpec;
use crate::port::ImageDefaults;
use atelier_prompt::options;

/// Returns pixels times steps, summed over a job's images and passes; 0 for another kind of job.
///
/// The steps are the job's own, also where an input image or a checkpoint skips some.
pub fn pixel_steps(kind: &str, parameters: &[u8], defaults: ImageDefaults) -> u64 {
    if let Some(job) = crate::pool::images_of(kind, parameters).and_then(|it| it.image) {
        // What is left to a pool's server is not known, and makes this 0.
        let factors = [job.width, job.height, job.steps, job.images.max(1)];
        return factors.into_iter().map(u64::from).fold(1, u64::saturating_mul);
    }
    let Ok(job) = JobSpec::decode(kind, parameters) else { return 0 };
    let job = job.with_defaults(defaults);
    let size = (job.width, job.height);
    let pass = |(width, height): (u32, u32), steps: u32| {
        (u64::from(width) * u64::from(height)).saturating_mul(steps.into())
    };
    let steps = if options::skips_first_pass(&job) { 0 } else { job.steps };
    let upscale_steps = job.upscale.as_ref().map_or(0, |upscale| upscale.steps);
    let upscale = pass(job.output_size().unwrap_or(size), upscale_steps);
    pass(size, steps).saturating_add(upscale).saturating_mul(job.images.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text_to_image::TEXT_TO_IMAGE_5_KIND;
    use atelier_proto::client::v1 as wire;
    use prost::Message;

    #[test]
    fn defaults_images_and_the_upscale_pass_count() {
        let defaults = ImageDefaults { width: 128, height: 64, steps: 8, guided: false };
        let of = |job: &wire::TextToImage| {
            pixel_steps(TEXT_TO_IMAGE_5_KIND, &job.encode_to_vec(), defaults)
        };
        let mut job = wire::TextToImage::default();
        assert_eq!(of(&job), 128 * 64 * 8);
        (job.width, job.steps, job.images) = (64, 2, 3);
        assert_eq!(of(&job), 64 * 64 * 2 * 3);
        job.upscale = Some(wire::Upscale { factor: 2.0, steps: 5, ..Default::default() });
        assert_eq!(of(&job), (64 * 64 * 2 + 128 * 128 * 5) * 3);
        assert_eq!(pixel_steps("openai/v1", b"", defaults), 0);
        let of_pool = wire::PoolImages { image: Some(job), ..Default::default() };
        let kind = atelier_state::pools::Protocol::OpenAiImages.kind();
        assert_eq!(pixel_steps(kind, &of_pool.encode_to_vec(), defaults), 0, "it has no height");
        let image = of_pool.image.map(|job| wire::TextToImage { height: 32, ..job });
        let sized = wire::PoolImages { image, ..Default::default() }.encode_to_vec();
        assert_eq!(pixel_steps(kind, &sized, defaults), 64 * 32 * 2 * 3);
    }
}
