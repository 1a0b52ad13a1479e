//! Maps the webui's samplers, schedules and noise to ours.
//!
//! Its clients always send a sampler, so one that does not exist here gets a warning, not an error.

use super::ignored_params::is_nothing;
use crate::fields::Fields;
use crate::generate::read_option;
use crate::messages;
use atelier_api::warning;
use atelier_prompt::options::{SAMPLERS, SCHEDULERS, find, label_of};
use atelier_proto::client::v1 as wire;

/// Samplers that add noise at each step.
const STOCHASTIC: [&str; 3] = ["euler_ancestral", "dpmpp_2m_sde", "lcm"];
/// Schedules that older clients append to a sampler's name.
const SUFFIXES: [&str; 3] = [" Karras", " Exponential", " SGM Uniform"];

/// Whether `override_settings` asks for torch's noise, and `noise` for no other.
pub(super) fn sets_torch_noise(fields: &Fields) -> bool {
    fields.value("override_settings").is_some_and(|settings| settings["randn_source"] == "CPU")
        && fields.value("noise").is_none_or(|noise| noise == "torch")
}

/// Reads the first pass's sampler, schedule, shift and noise.
pub(super) fn read(
    fields: &mut Fields,
    image: &mut wire::TextToImage,
    warnings: &mut Vec<wire::Warning>,
) {
    if sets_torch_noise(fields) {
        fields.fill("noise", "torch".into());
    }
    ["shift", "noise"].into_iter().for_each(|name| read_option(fields, name, name, image));
    let sampler = fields.text("sampler_name").filter(|name| !name.is_empty());
    let sampler = sampler.or_else(|| fields.text("sampler_index"));
    let sampling = image.sampling.get_or_insert_default();
    let names = [("sampler", sampler), ("scheduler", fields.text("scheduler"))];
    apply(names, sampling, warnings);
    if STOCHASTIC.contains(&sampling.sampler.as_str()) {
        // Clients send 0 for a default `s_noise`.
        let is_default = |name, value| value == 1.0 || name == "s_noise" && value == 0.0;
        for name in ["eta", "s_noise"] {
            if fields.float(name).is_some_and(|value| !is_default(name, value)) {
                warnings.push(warning(name, messages::feature_ignored()));
            }
        }
    }
}

/// Replaces the first pass's sampler and schedule by those of the hires fix, where it has its own.
pub(super) fn read_hires(
    fields: &mut Fields,
    sampling: &mut wire::Sampling,
    warnings: &mut Vec<wire::Warning>,
) {
    // The webui's dropdowns say "Use same sampler" and so on.
    let own = |name| (name, fields.text(name).filter(|text| !text.starts_with("Use same")));
    apply(["hr_sampler_name", "hr_scheduler"].map(own), sampling, warnings);
}

fn apply(
    [(sampler_field, sampler), (scheduler_field, scheduler)]: [(&str, Option<String>); 2],
    sampling: &mut wire::Sampling,
    warnings: &mut Vec<wire::Warning>,
) {
    let [sampler, mut scheduler] = [sampler, scheduler].map(|it| it.filter(|it| !is_nothing(it)));
    if let Some(sampler) = sampler {
        let split = SUFFIXES.iter().find_map(|end| Some((sampler.strip_suffix(end)?, end.trim())));
        scheduler = scheduler.or(split.map(|(_, schedule)| schedule.to_owned()));
        match find(&SAMPLERS, split.map_or(&sampler, |(name, _)| name)) {
            Some(found) => found.name.clone_into(&mut sampling.sampler),
            None => {
                let used = label_of(&SAMPLERS, &sampling.sampler);
                warnings.push(warning(sampler_field, messages::sampler_replaced(&sampler, used)));
            }
        }
    }
    match scheduler.map(|scheduler| find(&SCHEDULERS, &scheduler)) {
        Some(Some(found)) => found.name.clone_into(&mut sampling.scheduler),
        Some(None) => warnings.push(warning(scheduler_field, messages::schedule_ignored())),
        None => {}
    }
}
