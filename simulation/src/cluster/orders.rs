//! Clients with tenants, whose jobs use LoRAs, a ControlNet, input images, limits, named versions
//! and `keep`.

use super::caller::Caller;
use super::clients::{job_id, submission};
use super::context::{Context, persist, retry};
use super::deeds::DeedKind;
use super::engine::{HUGE, LARGE, MADE};
use super::features::{Feature, Key, Order, Task};
use super::files::{self, CONTROLNET, blob_of, lora_name};
use super::rest::{Broken, Machine, has_expected_image, id_in_state};
use super::results::{self, Finished};
use super::{chat, greedy, pools, regeneration, versions};
use atelier_client::{Accepted, ArchiveState, Author, Client, Error, JobRequest};
use atelier_engine::text_to_image::{loras_of, pictures_of};
use atelier_ports::view::View;
use atelier_state::features::MODEL_REGISTRY;
use atelier_state::{CancelCause, Job, Phase};
use bytes::Bytes;
use serde_json::{Value, json};
use std::sync::Arc;

/// An order's job has this number plus the order's.
pub(super) const FIRST: u64 = 600_000;
/// The side of an input image.
const INPUT_SIDE: u32 = 16;

/// Starts the orders, chat requests, floods, workflows and regenerations of a plan.
pub(super) fn play(context: &Arc<Context>) {
    for deed in context.plan.deeds.iter().filter(|deed| deed.kind.needs_cluster_rig()) {
        let pending = context.pending(format!("{:?}", deed.kind));
        let (context, deed) = (context.clone(), deed.clone());
        tokio::spawn(async move {
            let (_pending, machine) = (pending, deed.peer.max(1));
            context.sleep_until(deed.at_ms).await;
            match deed.kind {
                DeedKind::Order { order } => {
                    if let Err((property, detail)) =
                        Customer::new(&context, order, machine).run().await
                    {
                        context
                            .onlooker
                            .accuse(property, format!("order {}: {detail}", order.number));
                    }
                }
                DeedKind::Chat { topic } => chat::ask(&context, machine, topic).await,
                DeedKind::Flood { flood } => greedy::submit(&context, flood).await,
                DeedKind::Workflow { workflow } => {
                    pools::client::play(&context, workflow, machine).await;
                }
                DeedKind::Regenerate { regeneration } => {
                    regeneration::play(&context, regeneration, machine).await;
                }
                _ => {}
            }
        });
    }
}

struct Customer<'a> {
    context: &'a Context,
    order: Order,
    tenant: Key,
    /// The node of its first HTTP request.
    machine: u64,
    caller: Caller,
    client: Client,
}

impl<'a> Customer<'a> {
    fn new(context: &'a Context, order: Order, machine: u64) -> Customer<'a> {
        let tenant = if order.number % 2 == 1 { Key::TenantA } else { Key::TenantB };
        let caller = context.tenant(tenant);
        let client = context.client(&caller, &format!("customer-{}", order.number));
        Customer { context, order, tenant, machine, caller, client }
    }

    async fn run(&self) -> Result<(), Broken> {
        let (context, order, number) = (self.context, self.order, FIRST + self.order.number);
        let Some(mut result) = self.generate("first").await? else { return Ok(()) };
        results::check_privacy(context, &result, self.machine).await?;
        if order.purge {
            let (operator, author) =
                (context.client(&context.operator, "janitor"), Author::default());
            let is_gone =
                || context.newest().is_some_and(|it| it.state.job(id_in_state(number)).is_none());
            persist(|_| async {
                (operator.purge(&[job_id(number)], &author).await.is_ok() || is_gone())
                    .then_some(())
            })
            .await;
            context.count("a job is purged");
            result.is_purged = true;
            results::check_privacy(context, &result, self.machine).await?;
        }
        results::check_readable(context, &result, self.machine).await?;
        result.is_reused = order.reuse;
        context.ledger().results.push(result);
        if order.reuse
            && let Some(second) = self.generate("second").await?
        {
            context.count("a job id is reused");
            context.ledger().results.push(second);
        }
        Ok(())
    }

    /// Runs the job, and waits until a kept one is archived. Returns `None` unless it succeeds.
    async fn generate(&self, run: &str) -> Result<Option<Finished>, Broken> {
        let (context, order, number) = (self.context, self.order, FIRST + self.order.number);
        let sent_ms = context.now_ms();
        let Some(accepted) = retry(|attempt| self.submit(run, attempt)).await.flatten() else {
            context.count("an order is refused");
            return match self.may_be_refused(sent_ms) {
                true => Ok(None),
                false => Err(("liveness", "it is not accepted, and nothing explains that".into())),
            };
        };
        let is_protected = context.are_regions_connected()
            && context.impaired(sent_ms, context.now_ms()).is_empty();
        if is_protected {
            self.check_input_copies(accepted)?;
        }
        persist(|_| async { self.client.wait_info(&accepted).await.ok() }).await;
        let job =
            persist(|_| async { self.job(accepted).filter(|job| job.phase.is_terminal()) }).await;
        let impaired = context.impaired(sent_ms, context.now_ms());
        let must_have_inputs =
            impaired.is_empty() || is_protected && impaired.len() == 1 && !impaired.contains(&None);
        self.check_request(&job)?;
        self.check_outcome(&job, must_have_inputs)?;
        let Some(image) = job.artifacts.first() else { return Ok(None) };
        let is_archived = async || {
            let job = self.client.job_info(job_id(number)).await.ok()?;
            Some(job.archive() == ArchiveState::Archived)
        };
        if order.keep {
            persist(|_| async { is_archived().await.filter(|it| *it) }).await;
        }
        for (is_used, name) in [
            (order.keep, "a result is kept"),
            (order.lora.is_some(), "a job uses a LoRA"),
            (order.lora == Some(0), "a job uses a LoRA from a folder"),
            (order.control, "a job uses a ControlNet"),
            (order.input, "a job has an input image"),
            (order.version.is_some(), "a job names its version"),
            (order.http, "a job comes over HTTP"),
        ] {
            is_used.then(|| context.count(name));
        }
        let (tenant, image) = (self.tenant, image.clone());
        Ok(Some(Finished { order, tenant, image, is_purged: false, is_reused: false }))
    }

    fn may_be_refused(&self, sent_ms: u64) -> bool {
        let (Order { lora, version, keep, .. }, setup) = (self.order, &self.context.setup);
        let Some(View { state, .. }) = self.context.newest() else { return true };
        let is_removed = |lora| self.context.plan.tasks().any(|it| it.1 == Task::RemoveLora(lora));
        let lacks_lora = lora.is_some_and(|it| {
            is_removed(it) || !state.registry().loras.contains_key(&lora_name(it))
        });
        lacks_lora
            || self.order.control && state.registry().controlnets().next().is_none()
            || version.is_some()
            || keep && (!setup.has(Feature::Bucket) || setup.has(Feature::MinimalSpare))
            || setup.has(Feature::SmallStore)
            || setup.has(Feature::Keys) && state.auth().key_named(self.tenant.name()).is_none()
            || !self.context.impaired(sent_ms, self.context.now_ms()).is_empty()
    }

    /// Checks that the job has every option of the order.
    fn check_request(&self, Job { submit, .. }: &Job) -> Result<(), Broken> {
        let Order { lora, input, control, max_runtime_s, keep, .. } = self.order;
        let loras = loras_of(&submit.kind, &submit.parameters).into_iter().map(|it| it.weights);
        let files = lora.map(files::lora).into_iter().chain(control.then(files::controlnet));
        let images = usize::from(input) + usize::from(control);
        let is_same = loras.eq(files.map(|file| blob_of(&file)))
            && pictures_of(&submit.kind, &submit.parameters).len() == images
            && submit.max_runtime_s == max_runtime_s.unwrap_or(0)
            && (submit.keep, &*submit.tenant) == (keep, self.tenant.name());
        // Below this level, a job names its LoRAs without their digests.
        let may_differ =
            lora.is_some() && (1..MODEL_REGISTRY).contains(&self.context.plan.shape.level);
        match is_same || may_differ {
            true => Ok(()),
            false => Err(("request", format!("the job differs from the order: {submit:?}"))),
        }
    }

    /// Returns the job from the newest state, once that has its submission.
    fn job(&self, accepted: Accepted) -> Option<Job> {
        let view = self.context.newest().filter(|view| view.applied.0 >= accepted.log_index)?;
        view.state.job(id_in_state(FIRST + self.order.number)).cloned()
    }

    /// Returns `None` if it should be repeated, and `Some(None)` if the job is refused.
    async fn submit(&self, run: &str, attempt: u64) -> Option<Option<Accepted>> {
        let Order { number, lora, input, max_runtime_s, keep, large, .. } = self.order;
        let size = self.context.plan.shape.link_bytes_per_s.map_or(LARGE, |_| HUGE);
        let prompt = format!("{run} {} {number}", if large { size } else { "sketch" });
        let mut request = submission(FIRST + number).prompt(prompt).tenant(self.tenant.name());
        request = request.idempotency_key(format!("{run}-{number}")).max_runtime_s(max_runtime_s);
        if let Some(lora) = lora {
            request = request.lora(lora_name(lora), 1.0);
        }
        let (mut input_image, mut control_image) = (None, None);
        if input {
            let image = self.client.put_artifact(png(number)).await.ok()?;
            request = request.input_image(&image);
            input_image = Some(image.digest);
        }
        if self.order.control {
            let image = self.client.put_artifact(png(FIRST + number)).await.ok()?;
            request = request.control(CONTROLNET, 1.0).control_image(&image);
            control_image = Some(image.digest);
        }
        let version = self.version().unwrap_or_default();
        if self.order.http {
            let machine = 1 + (self.machine + attempt) % self.context.plan.shape.endpoints();
            return self
                .submit_over_http(&request, [input_image, control_image], &version, machine)
                .await;
        }
        match self.client.submit_request(&request.keep(keep).model_version(version)).await {
            Ok(accepted) => Some(Some(accepted)),
            Err(
                Error::Invalid { .. }
                | Error::NotFound { .. }
                | Error::Conflict { .. }
                | Error::AlreadyExists { .. },
            ) => Some(None),
            Err(_) => None,
        }
    }

    async fn submit_over_http(
        &self,
        job: &JobRequest,
        [input_image, control_image]: [Option<String>; 2],
        version: &str,
        machine: u64,
    ) -> Option<Option<Accepted>> {
        let id = job.get_job_id();
        let tag = self.order.lora.map(|it| format!(" <lora:{}:1>", lora_name(it)));
        let mut body = json!({
            "id": id.to_string(),
            "prompt": job.get_prompt().to_owned() + &tag.unwrap_or_default(),
            "seed": job.get_seed(),
            "tenant": self.tenant.name(),
            "keep": self.order.keep,
            "max_runtime_s": self.order.max_runtime_s,
            "model_version": Some(version).filter(|it| !it.is_empty()),
            "image": input_image,
            "control": control_image.as_ref().map(|_| CONTROLNET),
            "control_image": control_image,
        });
        body.as_object_mut()?.retain(|_, value| !value.is_null());
        let (status, reply) =
            self.caller.fetch(machine, "/api/v1/jobs", Some(body.to_string().into())).await?;
        let log_index = serde_json::from_slice::<Value>(&reply).ok()?["log_index"].as_u64();
        match status {
            202 => Some(Some(Accepted { job: id, duplicate: false, log_index: log_index? })),
            400 | 404 | 409 | 412 | 422 => Some(None),
            _ => None,
        }
    }

    /// Returns the label of the version that the order names.
    fn version(&self) -> Option<String> {
        let version = self.order.version?;
        let defect =
            self.context.plan.versions().find(|(it, _)| *it == version).and_then(|it| it.1);
        Some(versions::manifest(version, defect).label().to_string())
    }

    /// Checks that both regions have what a job needs, from the moment of its acceptance.
    fn check_input_copies(&self, accepted: Accepted) -> Result<(), Broken> {
        let Some(Job { submit, .. }) = self.job(accepted) else { return Ok(()) };
        let images = pictures_of(&submit.kind, &submit.parameters).into_iter();
        let loras =
            loras_of(&submit.kind, &submit.parameters).into_iter().map(|it| it.weights.digest);
        for digest in images.chain(loras) {
            let mut sites = self.context.sites_where(|host| {
                host.holds(digest)
                    || host.hardware.files.as_ref().is_some_and(|it| it.holds(digest))
            });
            sites.remove("witness");
            if sites.len() < 2 {
                return Err((
                    "inputs",
                    format!("an input image, LoRA or ControlNet is only in {sites:?}"),
                ));
            }
            self.context.count("an input is in two regions");
        }
        Ok(())
    }

    fn check_outcome(&self, job: &Job, must_have_inputs: bool) -> Result<(), Broken> {
        let is_excused = |error: &str| {
            let is_too_slow = error.contains("max_runtime_s") && self.order.max_runtime_s.is_some();
            is_too_slow.then(|| self.context.count("a job exceeds its runtime"));
            error.contains(MADE) || is_too_slow || lacks_input(error) && !must_have_inputs
        };
        let unexcused = job.attempts.iter().find(|attempt| !is_excused(&attempt.error));
        let is_retired = matches!(job.cancel_cause(), Some(CancelCause::VersionRetired));
        let (named, model) = (self.version(), job.model.as_deref());
        match (&job.phase, unexcused) {
            (Phase::Failed, Some(attempt)) => {
                Err(("inputs", format!("it failed: {}", attempt.error)))
            }
            (Phase::Cancelled, _) if !(is_retired && named.is_some()) => {
                Err(("result", format!("it was cancelled: {}", job.cancel_reason)))
            }
            (Phase::Succeeded, _)
                if named.as_deref().zip(model).is_some_and(|(named, it)| named != it) =>
            {
                Err(("versions", format!("it names {named:?}, and ran on {model:?}")))
            }
            (Phase::Succeeded, _) if !has_expected_image(&self.context.plan.shape, job) => {
                Err(("artifact", "it has another image than an undisturbed run gives".to_owned()))
            }
            _ => Ok(()),
        }
    }
}

/// Whether an attempt failed because no node supplied its LoRA or an input.
pub(super) fn lacks_input(error: &str) -> bool {
    error.contains("cannot fetch a LoRA") || error.contains("cannot fetch an input")
}

/// Returns a different input image for each number.
fn png(number: u64) -> Bytes {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, INPUT_SIDE, INPUT_SIDE);
    encoder.set_color(png::ColorType::Rgb);
    let pixels = number.to_le_bytes()[..3].repeat((INPUT_SIDE * INPUT_SIDE) as usize);
    encoder
        .write_header()
        .and_then(|mut it| it.write_image_data(&pixels))
        .expect("a PNG in memory");
    file.into()
}
