//! The default guidance of the base model.
//!
//! In a request, absent guidance means the model's default and a scale of 0 means none. In a stored
//! job, absent guidance always means none: the default is written into the job when it is accepted.

use crate::convert::{self, Invalid};
use crate::{Gateway, RequestContext};
use atelier_engine::text_to_image::{
    GUIDANCE_DEFAULT, Guidance, TextToImage, decode_whole, encode_whole,
};
use atelier_proto::client::v1 as wire;
use atelier_state::features;
use atelier_state::{State, Submit};

/// Prefix of the name that engines register for a model that was not distilled.
const BASE_MODEL: &str = "z-image@";

impl Gateway {
    /// Converts a request to its command, with the default guidance where it names none.
    ///
    /// # Errors
    /// As [`convert::submit`].
    pub(crate) fn submit_command(
        &self,
        mut request: wire::SubmitRequest,
        context: &RequestContext,
        state: &State,
    ) -> Result<Submit, Invalid> {
        let mut is_named = false;
        if let Some(wire::submit_request::Parameters::TextToImage(asked)) = &mut request.parameters
        {
            is_named = asked.guidance.is_some();
            asked.guidance.take_if(|guidance| is_off(guidance));
        }
        let mut submit = convert::submit(request, context, self.stamp(state))?;
        if !is_named && self.gets_default_guidance(&submit, state) {
            let guidance = Guidance { scale: GUIDANCE_DEFAULT, negative_prompt: String::new() };
            let whole = decode_whole(&submit.kind, &submit.parameters);
            let whole = whole.expect("the parameters were just encoded");
            let asked = TextToImage::from_wire(whole.clone()).expect("they were just validated");
            let guided = TextToImage { guidance: Some(guidance), ..asked };
            let (kind, parameters) = encode_whole(&guided, whole);
            (submit.kind, submit.parameters) = (kind.into(), parameters);
        }
        Ok(submit)
    }

    /// A retry follows the job that it repeats, even if the model or the version has changed since.
    fn gets_default_guidance(&self, submit: &Submit, state: &State) -> bool {
        let key = submit.idempotency_key.as_deref();
        let first = key.and_then(|key| state.key_owner(&submit.tenant, key)).unwrap_or(submit.job);
        match state.job(first) {
            Some(first) => TextToImage::decode(&first.submit.kind, &first.submit.parameters)
                .is_ok_and(|first| first.guidance.is_some()),
            None => state.features() >= features::INPUT_IMAGES && self.model_is_guided(),
        }
    }

    /// Whether the model uses guidance, according to this node's engine or else its label. Asks no
    /// other node, so it never delays a submission.
    pub(crate) fn model_is_guided(&self) -> bool {
        let own = self.serving_engine().map(|info| info.image_defaults().guided);
        own.unwrap_or_else(|| self.newest_model().starts_with(BASE_MODEL))
    }
}

/// Whether a request turns guidance off. A negative prompt beside a scale of 0 is refused instead.
pub(crate) fn is_off(guidance: &wire::Guidance) -> bool {
    guidance.scale == 0.0 && guidance.negative_prompt.is_empty()
}
