//! The APIs and the model check parameters separately, because the model knows nothing of jobs.

use atelier_diffusion::request as model;
use atelier_engine::text_to_image as api;

#[test]
fn the_api_and_the_model_have_the_same_limits() {
    assert_eq!(api::PROMPT_BYTES_MAX, model::PROMPT_BYTES_MAX);
    assert_eq!(api::STEPS_MAX, model::STEPS_MAX);
    assert_eq!(api::SIDE_MAX, model::EDGE_PIXELS_MAX);
    assert_eq!(api::GUIDANCE_MAX, model::GUIDANCE_MAX);
    assert_eq!(api::STRENGTH_MIN, model::STRENGTH_MIN);
}
