//! The fields of a request for images that the native API and OpenAI's have in common.

use crate::body::{Body, Field};
use crate::fields::Fields;
use crate::generate::{loras, read_options};
use crate::request_bodies;
use crate::schema::{Schema, array, at_least, boolean, object, parameter, string};
use atelier_api::{GenerateRequest, Interface};
use atelier_engine::text_to_image::LORAS_MAX;
use atelier_prompt::options;
use atelier_proto::client::v1 as wire;
use serde_json::json;

request_bodies! {
    pub JobFields(strict: false) {
        ..options: Options,
        /// Describes the image, in any language
        prompt: String = string().with("minLength", 1).required(),
        /// What the image should not contain, in at most 4,096 bytes of UTF-8; needs guidance
        negative_prompt: String,
        /// The prompts reach the model without their syntax being interpreted
        raw_prompt: bool = boolean().or(false),
        seed: Seed,
        loras: Vec<wire::Lora>,
        priority: Priority,
        /// Seconds from acceptance after which an unfinished job fails. 0: the cluster's setting
        deadline_s: u32,
        /// Keeps the job, so that its results do not expire; with object storage, they are copied there
        keep: bool = boolean().or(false),
    }
}

impl JobFields {
    /// Returns a request for one image of the model's default size.
    pub fn into_request(self, interface: Interface) -> GenerateRequest {
        let mut request = GenerateRequest::new(interface, String::new());
        let (prompt, loras) = (self.prompt.unwrap_or_default(), self.loras.unwrap_or_default());
        request.image = wire::TextToImage { prompt, loras, images: 1, ..self.options.0 };
        request.negative_prompt = self.negative_prompt.unwrap_or_default();
        request.job.raw_prompt = self.raw_prompt.unwrap_or(false);
        request.job.deadline_s = self.deadline_s.unwrap_or(0);
        request.job.keep = self.keep.unwrap_or(false);
        request.set_seed(self.seed.map(|seed| seed.0));
        request.set_priority(self.priority.map(|priority| priority.0));
        request
    }
}

/// Every named option of the table of parameters.
pub struct Options(wire::TextToImage);

impl Body for Options {
    fn read(fields: &mut Fields) -> Options {
        let mut image = wire::TextToImage::default();
        read_options(fields, &mut image);
        Options(image)
    }

    fn schema() -> Schema {
        object(Vec::from_iter(options::named().map(|it| (it.name, Schema::from(it.schema())))))
    }
}

struct Seed(u64);

impl Field for Seed {
    fn read(fields: &mut Fields, name: &str) -> Option<Seed> {
        fields.seed(name).map(Seed)
    }

    fn schema() -> Schema {
        seed_schema()
    }
}

/// Describes what [`Fields::seed`] reads.
pub fn seed_schema() -> Schema {
    at_least(-1).with("maximum", u64::MAX).about("Random by default, and if -1")
}

pub struct Priority(pub u32);

impl Field for Priority {
    fn read(fields: &mut Fields, _name: &str) -> Option<Priority> {
        fields.priority().map(Priority)
    }

    fn schema() -> Schema {
        parameter("priority")
    }
}

impl Field for Vec<wire::Lora> {
    fn read(fields: &mut Fields, name: &str) -> Option<Self> {
        Some(loras(fields, name))
    }

    fn schema() -> Schema {
        let lora = object([
            ("name", string().about("A name from GET /api/v1/loras").required()),
            ("weight", parameter("lora_weight").with("not", json!({ "const": 0 }))),
        ]);
        array(lora.named("LoraRequest")).with("maxItems", LORAS_MAX)
    }
}
