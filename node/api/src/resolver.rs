//! Turns a request of any interface into a valid job.

pub(crate) mod extra_args;
pub(crate) mod interpret;
mod pool_images;
pub(crate) mod request;
mod retry;

use crate::adapters::Adapters;
use crate::archive::Archive;
use crate::convert::{self, NewJob};
use crate::gateway::Common;
use crate::input_images::{Inputs, MaskRules, Uploader};
use crate::models::{Models, options};
use crate::replica::Replica;
use crate::{GenerateRequest, Interface, RequestContext};
use atelier_engine::text_to_image::input_images;
use atelier_ports::Entropy;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::submit_request::Parameters;
use atelier_state::{State, features};
use std::sync::Arc;
use tonic::{Code, Status};

/// Turns an image request into a job with all of its parameters.
#[non_exhaustive]
pub struct Resolver {
    replica: Arc<Replica>,
    archive: Arc<Archive>,
    models: Arc<Models>,
    pub(crate) adapters: Arc<Adapters>,
    inputs: Arc<Inputs>,
    entropy: Arc<dyn Entropy>,
}

impl Resolver {
    pub(crate) fn new(
        common: &Common,
        archive: &Arc<Archive>,
        models: &Arc<Models>,
        adapters: &Arc<Adapters>,
        inputs: &Arc<Inputs>,
    ) -> Arc<Resolver> {
        Arc::new(Resolver {
            replica: common.replica.clone(),
            archive: archive.clone(),
            models: models.clone(),
            adapters: adapters.clone(),
            inputs: inputs.clone(),
            entropy: common.parts.entropy.clone(),
        })
    }

    /// Interprets a request, fills in what it leaves to the cluster, fits its input images and
    /// validates it. A retry gets from its first job what a new job gets from the cluster.
    ///
    /// # Errors
    /// As each of these steps.
    pub(crate) async fn resolve(
        &self,
        context: &RequestContext,
        mut request: GenerateRequest,
    ) -> Result<NewJob, Status> {
        let state = self.replica.state();
        request.job.tenant = context.tenant_of(&request.job.tenant).to_owned();
        if request.job.keep {
            self.archive.check_can_keep(&state)?;
        }

        if let Some(accepted) = self.route_to_pool(&state, context, &request.job)? {
            drop(state);
            return Box::pin(self.resolve_for_pool(context, request, accepted)).await;
        }

        let mut uploader = Uploader { tenant: request.job.tenant.clone(), accepted: Vec::new() };
        let rules = match retry::first_job(&state, context, &request.job)? {
            Some(first) => {
                self.inherit(&state, &first, &mut request)?;
                uploader.accepted = input_images(&first.spec);
                MaskRules::new(state.features(), Some(&first.spec))
            }
            None => {
                self.resolve_new(&state, &mut request).await?;
                MaskRules::new(state.features(), None)
            }
        };
        drop(state);

        self.choose_seed(context, &mut request);
        let GenerateRequest { mut image, mut job, interface, .. } = request;
        let rules = rules.with_request(&mut image, interface);
        let inputs = input_images(&image);
        job.warnings.extend(self.inputs.fit(context, &uploader, &mut image, rules).await?);
        job.warnings.extend(self.inputs.fit_control_image(context, &uploader, &mut image).await?);
        self.inputs.renew_uploads(&uploader, inputs, &image).await;
        job.warnings.extend(options::check(&image)?);

        let parameters = Some(Parameters::TextToImage(image));
        Ok(convert::new_job(wire::SubmitRequest { parameters, ..job }, context)?)
    }

    /// Gives a request the meaning that does not depend on the registry or the model's defaults.
    /// `noise` is that of a request that names none.
    fn normalize(
        &self,
        state: &State,
        request: &mut GenerateRequest,
        noise: &str,
    ) -> Result<(), Status> {
        self.interpret(request).map_err(|(_, fault)| fault.status(Code::InvalidArgument))?;
        options::normalize(state, request, noise)
    }

    /// Fills in what the cluster decides at this moment. `Resolver::inherit` has a counterpart of
    /// each step, since the outcome may be another one when the request is retried.
    async fn resolve_new(
        &self,
        state: &State,
        request: &mut GenerateRequest,
    ) -> Result<(), Status> {
        self.normalize(state, request, self.models.default_noise())?;
        self.adapters.resolve_controlnets(state, &mut request.image).await?;
        if request.needs_defaults() {
            let defaults = self.models.model_defaults().await;
            request.fill_size(defaults.width, defaults.height, defaults.steps);
        }
        // The Python client raises a warning as an exception if a program asks it to.
        if request.interface != Interface::Native {
            request.job.warnings.extend(self.models.too_many_steps(&request.image).await);
        }
        request.fill_guidance(
            state.features() >= features::INPUT_IMAGES && self.models.model_is_guided(),
        );
        request.job.model_version = self.models.pin(state, &request.job.model_version)?;
        self.adapters.resolve_loras(state, &request.job.tenant, &mut request.image.loras).await
    }
}
