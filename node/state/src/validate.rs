//! What a command may look like, whatever the state holds.
//!
//! `apply` asks before anything else; the gateway may ask before it proposes, so that nonsense
//! never enters the log.

mod registry;

use crate::auth::{AuthChange, KEY_NAME_BYTES_MAX, Role, is_key_name};
use crate::blame::{Cause, Retry};
use crate::cluster::ClusterChange;
use crate::command::{
    Command, Complete, Fail, RegisterNode, RemoveNode, Revoke, SetNode, SetSettings, Submit,
};
use crate::erasure::{ErasureStep, STEP_FILES_MAX};
use crate::features;
use crate::fleet::FleetChange;
use crate::history::HistoryChange;
use crate::job::{ArtifactRef, JobId};
use crate::lease::FencingToken;
use crate::limits::{
    ARTIFACTS_MAX, ATTEMPTS_MAX, COST_MAX, FORGET_JOBS_MAX, FORGET_KEYS_MAX, HOLDERS_MAX,
    LABELS_MAX, LOCATION_BYTES_MAX, NAME_BYTES_MAX, PARAMETERS_BYTES_MAX, POOL_NAME_BYTES_MAX,
    PRIORITY_MAX, RELEASE_JOBS_MAX, SETTINGS_CHANGES_MAX, SLOTS_MAX, TEXT_BYTES_MAX, WARNINGS_MAX,
    WEBHOOK_URL_BYTES_MAX, WORKFLOW_FILES_MAX,
};
use crate::pools::{PoolChange, is_pool_name};
use crate::regions::RegionsChange;
use crate::reply::Refusal;
use crate::roster::NodeId;
use crate::settings;
use crate::trail::Author;
use crate::warning::Warning;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;

/// Checks a command against the limits.
///
/// # Errors
/// `Refusal::Invalid` alone; its text names the field, what was expected and what came.
pub fn check(command: &Command) -> Result<(), Refusal> {
    check_at(command, features::LATEST)
}

/// Checks a command against the limits of a feature level, which older nodes apply too.
pub(crate) fn check_at(command: &Command, level: u32) -> Result<(), Refusal> {
    match command {
        Command::Submit(submit) => check_submit(submit),
        Command::Assign(assign) => {
            check_job(assign.job)?;
            check_node("node", assign.node)
        }
        Command::Defer(fail, cause) => check_deferral(fail, *cause),
        Command::LoseLease(fail) => check_deferral(fail, Cause::Worker),
        Command::ChangeHistory(HistoryChange::Date { leader, .. }) => check_node("leader", *leader),
        Command::Complete(complete) => check_complete(complete, level),
        Command::Fail(fail)
        | Command::FailExternal(fail)
        | Command::EndAttempt(fail, _)
        | Command::TooLarge(fail, _) => check_holder(fail.job, fail.token),
        Command::Revoke(Revoke { job, token, .. })
        | Command::Decline(job, token)
        | Command::ChangeHistory(HistoryChange::Resume { job, token, .. })
        | Command::OfferSlot(job, token) => check_holder(*job, *token),
        Command::ClaimSpace(job, token, claim) => check_claim(*job, *token, claim.bytes()),
        Command::Cancel(cancel) => check_job(cancel.job),
        Command::Forget(forget) => count("jobs", forget.jobs.len(), 0..=FORGET_JOBS_MAX),
        Command::AllocateNode(allocate) => {
            length("address", allocate.address.len(), 1..=TEXT_BYTES_MAX)
        }
        Command::RegisterNode(register) => check_register(register),
        Command::RemoveNode(RemoveNode { node, author }) => {
            check_node("node", *node)?;
            check_author(author)
        }
        Command::Release(release) => count("jobs", release.jobs.len(), 0..=RELEASE_JOBS_MAX),
        Command::Expire(expire) => check_job(expire.job),
        Command::SetArchive(set) | Command::SetArchiveOf(set, _) => check_job(set.job),
        Command::Delete(jobs) => count("jobs", jobs.len(), 0..=FORGET_JOBS_MAX),
        Command::ForgetKeys(forget) => count("keys", forget.keys.len(), 0..=FORGET_KEYS_MAX),
        Command::SetSettings(set) => check_settings(set),
        Command::SetNode(set) => check_set_node(set),
        Command::RaiseFeatures(_) | Command::Mark => Ok(()),
        Command::NoteAct(note) => {
            length("act", note.act.len(), 1..=TEXT_BYTES_MAX)?;
            check_author(&note.author)
        }
        Command::ChangeAuth(command) => {
            check_auth(&command.change)?;
            check_author(&command.author)
        }
        Command::ChangeRegions(command) => {
            check_regions(&command.change)?;
            check_author(&command.author)
        }
        Command::ChangeRegistry(command) => {
            registry::check(&command.change)?;
            check_author(&command.author)
        }
        Command::ChangeCluster(change) => check_cluster(change),
        Command::ChangeFleet(change) => check_fleet(change),
        Command::ChangePools(change) => check_pools(change),
        Command::Metered(_, command) => match **command {
            Command::Complete(_) | Command::Cancel(_) => check_at(command, level),
            _ => Err(invalid("command", "Complete or Cancel", command.kind())),
        },
        Command::WithWebhook(target, command) => check_webhook(&target.url, command),
        Command::SetDelivery(set) => check_job(set.job),
        Command::Charge(charge) => {
            check_job(charge.job)?;
            length("tenant", charge.tenant.len(), 0..=NAME_BYTES_MAX)
        }
        Command::OnBehalfOf(_, it) | Command::Identified(_, it) => check_nested(command, it, level),
    }
}

fn check_claim(job: JobId, token: FencingToken, bytes: u64) -> Result<(), Refusal> {
    check_holder(job, token)?;
    count("bytes", bytes.try_into().unwrap_or(usize::MAX), 1..=u32::MAX as usize)
}

fn check_nested(outer: &Command, inner: &Command, level: u32) -> Result<(), Refusal> {
    match (outer, inner) {
        (Command::OnBehalfOf(..), Command::OnBehalfOf(..)) => {
            Err(invalid("caller", "one", "several"))
        }
        (_, Command::Identified(..)) => Err(invalid("request id", "outermost", "nested")),
        _ => check_at(inner, level),
    }
}

fn check_webhook(url: &str, command: &Command) -> Result<(), Refusal> {
    length("webhook", url.len(), 1..=WEBHOOK_URL_BYTES_MAX)?;
    match command {
        Command::Submit(submit) if !submit.is_transient() => check_submit(submit),
        _ => Err(invalid("command", "the Submit of an image job", command.kind())),
    }
}

fn check_fleet(change: &FleetChange) -> Result<(), Refusal> {
    match change {
        FleetChange::Join { address, region, .. } => {
            length("address", address.len(), 1..=TEXT_BYTES_MAX)?;
            length("region", region.len(), 0..=NAME_BYTES_MAX)
        }
        FleetChange::Enroll(it) => {
            length("host", it.host.len(), 1..=crate::limits::HOST_BYTES_MAX)?;
            if !it.host.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c)) {
                return Err(invalid("host", "letters, digits and .-", format!("{:?}", it.host)));
            }
            length("region", it.region.len(), 0..=NAME_BYTES_MAX)
        }
        FleetChange::CreateKey(key, author) => {
            key.pool.as_deref().map_or(Ok(()), check_pool_name)?;
            check_key_name(&key.name).and(check_author(author))
        }
        FleetChange::RevokeKey(_, author) => check_author(author),
        FleetChange::SetDefaults(label, _) => length("label", label.len(), 1..=TEXT_BYTES_MAX),
        FleetChange::ReportMemory(_, memory) => {
            length("class", memory.class.len(), 0..=TEXT_BYTES_MAX)?;
            length("model", memory.model.len(), 0..=TEXT_BYTES_MAX)
        }
    }
}

fn check_deferral(fail: &Fail, cause: Cause) -> Result<(), Refusal> {
    if fail.permanent || cause.consequences().retry != Retry::Deferred {
        return Err(invalid("cause", "one that a job can wait out", cause.code()));
    }
    check_holder(fail.job, fail.token)
}

fn check_pools(change: &PoolChange) -> Result<(), Refusal> {
    match change {
        PoolChange::Add(name, _, author) | PoolChange::Remove(name, author) => {
            check_pool_name(name).and(check_author(author))
        }
        PoolChange::Register(register, _) => {
            check_register(register)?;
            check_pool_name(register.serves.as_deref().unwrap_or_default())
        }
        PoolChange::ReportCatalog(node, catalog) => {
            check_node("node", *node).and(check_artifact(catalog))
        }
        PoolChange::ReportContents(node, _) | PoolChange::StopAwaiting(node) => {
            check_node("node", *node)
        }
        PoolChange::UseName(order) => length("name", order.name.len(), 1..=TEXT_BYTES_MAX),
        PoolChange::NameFile(order) => {
            length("tenant", order.tenant.len(), 1..=NAME_BYTES_MAX)?;
            length("name", order.name.len(), 1..=TEXT_BYTES_MAX)?;
            length("input", order.input.len(), 1..=NAME_BYTES_MAX)?;
            length("replaces", order.replaces.len(), 0..=NAME_BYTES_MAX)?;
            count("bytes", order.bytes.try_into().unwrap_or(usize::MAX), 1..=u32::MAX as usize)
        }
    }
}

fn check_pool_name(name: &str) -> Result<(), Refusal> {
    length("pool", name.len(), 1..=POOL_NAME_BYTES_MAX)?;
    if !is_pool_name(name) {
        let expected = "letters, digits and .-_, beginning with a letter or a digit";
        return Err(invalid("pool", expected, format!("{name:?}")));
    }
    Ok(())
}

fn check_cluster(change: &ClusterChange) -> Result<(), Refusal> {
    match change {
        ClusterChange::Identify { id: 0, .. } => Err(invalid("id", "one above 0", 0)),
        ClusterChange::Identify { .. } | ClusterChange::Restore(_) => Ok(()),
        ClusterChange::Erase(scope, step) => {
            length("tenant", scope.tenant.len(), 0..=NAME_BYTES_MAX)?;
            match &**step {
                ErasureStep::Begin(_, author) => check_author(author),
                ErasureStep::AddFiles(files) | ErasureStep::DropNames(files) => {
                    count("files", files.len(), 0..=STEP_FILES_MAX)
                }
                ErasureStep::Cleared(node, _) => check_node("node", *node),
                ErasureStep::Finish(_) => Ok(()),
            }
        }
        ClusterChange::ReportStorage(node, None) | ClusterChange::ReportSpace(node, _) => {
            check_node("node", *node)
        }
        ClusterChange::MarkStorage(node, location) => {
            check_node("node", *node)?;
            length("location", location.len(), 1..=LOCATION_BYTES_MAX)
        }
        ClusterChange::ReportStorage(_, Some(report)) => {
            length("location", report.location.len(), 1..=LOCATION_BYTES_MAX)?;
            length(
                "encryption",
                report.encryption.as_ref().map_or(0, String::len),
                0..=NAME_BYTES_MAX,
            )
        }
    }
}

fn check_submit(submit: &Submit) -> Result<(), Refusal> {
    check_job(submit.job)?;
    length("tenant", submit.tenant.len(), 0..=NAME_BYTES_MAX)?;
    if let Some(key) = &submit.idempotency_key {
        // An empty key would make all careless clients of a tenant share one job.
        length("idempotency_key", key.len(), 1..=NAME_BYTES_MAX)?;
    }
    if submit.priority > PRIORITY_MAX {
        return Err(invalid("priority", &format!("0 to {PRIORITY_MAX}"), submit.priority));
    }
    length("kind", submit.kind.len(), 1..=NAME_BYTES_MAX)?;
    length("parameters", submit.parameters.len(), 0..=PARAMETERS_BYTES_MAX)?;
    length("traceparent", submit.traceparent.len(), 0..=NAME_BYTES_MAX)?;
    length("tracestate", submit.tracestate.len(), 0..=TEXT_BYTES_MAX)?;
    if !(1..=ATTEMPTS_MAX).contains(&submit.attempts_max) {
        return Err(invalid("attempts_max", &format!("1 to {ATTEMPTS_MAX}"), submit.attempts_max));
    }
    if !(1..=COST_MAX).contains(&submit.cost) {
        return Err(invalid("cost", &format!("1 to {COST_MAX}"), submit.cost));
    }
    if let Some(model) = &submit.model {
        length("model", model.len(), 1..=TEXT_BYTES_MAX)?;
    }
    if let Some(queue) = &submit.queue {
        length("queue", queue.len(), 1..=NAME_BYTES_MAX)?;
        let needs_result = submit.keep || submit.retry_of.is_some();
        if submit.model.is_some() || (needs_result && submit.is_transient()) {
            return Err(invalid("queue", "none with keep, model or retry_of", "one"));
        }
    }
    check_warnings(&submit.warnings)?;
    submit.retry_of.map_or(Ok(()), check_job)
}

fn check_complete(complete: &Complete, level: u32) -> Result<(), Refusal> {
    check_holder(complete.job, complete.token)?;
    if !complete.artifacts.is_empty() {
        let most = if level >= features::POOLS { WORKFLOW_FILES_MAX + 1 } else { ARTIFACTS_MAX };
        check_artifact_count(complete, 1..=most)?;
    }
    check_warnings(&complete.warnings)?;
    complete.artifacts.iter().try_for_each(check_artifact)
}

pub(crate) fn check_artifact_count(
    complete: &Complete,
    allowed: RangeInclusive<usize>,
) -> Result<(), Refusal> {
    count("artifacts", complete.artifacts.len(), allowed)
}

pub(crate) fn check_warnings(warnings: &[Warning]) -> Result<(), Refusal> {
    count("warnings", warnings.len(), 0..=WARNINGS_MAX)?;
    warnings.iter().try_for_each(|Warning { code, field, message }| {
        length("warning.code", code.len(), 0..=NAME_BYTES_MAX)?;
        length("warning.field", field.len(), 0..=NAME_BYTES_MAX)?;
        length("warning.message", message.len(), 0..=TEXT_BYTES_MAX)
    })
}

fn check_artifact(artifact: &ArtifactRef) -> Result<(), Refusal> {
    length("media_type", artifact.media_type.len(), 1..=NAME_BYTES_MAX)?;
    // Bytes that nobody holds are no result.
    count("holders", artifact.holders.len(), 1..=HOLDERS_MAX)?;
    artifact.holders.iter().try_for_each(|holder| check_node("holders", *holder))
}

fn check_register(register: &RegisterNode) -> Result<(), Refusal> {
    check_node("node", register.node)?;
    length("address", register.address.len(), 1..=TEXT_BYTES_MAX)?;
    if register.incarnation == 0 {
        return Err(invalid("incarnation", "a number above 0", 0));
    }
    if register.slots > SLOTS_MAX {
        return Err(invalid("slots", &format!("0 to {SLOTS_MAX}"), register.slots));
    }
    if register.witness && register.slots > 0 {
        return Err(invalid("slots", "0 of a witness", register.slots));
    }
    if let Some(serves) = &register.serves {
        length("serves", serves.len(), 1..=NAME_BYTES_MAX)?;
    }
    length("class", register.class.len(), 0..=TEXT_BYTES_MAX)?;
    length("model", register.model.len(), 0..=TEXT_BYTES_MAX)
}

fn check_settings(set: &SetSettings) -> Result<(), Refusal> {
    count("changes", set.changes.len(), 1..=SETTINGS_CHANGES_MAX)?;
    let mut keys = BTreeSet::new();
    for change in &set.changes {
        settings::check(change).map_err(Refusal::Invalid)?;
        if !keys.insert(&change.key) {
            return Err(Refusal::Invalid(format!("{}: expected once, got twice", change.key)));
        }
    }
    check_author(&set.author)
}

fn check_set_node(set: &SetNode) -> Result<(), Refusal> {
    check_node("node", set.node)?;
    count("labels_set", set.labels_set.len(), 0..=LABELS_MAX)?;
    count("labels_removed", set.labels_removed.len(), 0..=LABELS_MAX)?;
    for label in set.labels_set.keys().chain(&set.labels_removed) {
        length("label", label.len(), 1..=NAME_BYTES_MAX)?;
    }
    for value in set.labels_set.values() {
        length("label's value", value.len(), 0..=NAME_BYTES_MAX)?;
    }
    check_author(&set.author)
}

fn check_auth(change: &AuthChange) -> Result<(), Refusal> {
    let (AuthChange::Create(key) | AuthChange::Init(key)) = change else { return Ok(()) };
    check_key_name(&key.name)?;
    length("tenant", key.tenant.len(), usize::from(key.role == Role::Generate)..=NAME_BYTES_MAX)
}

fn check_key_name(name: &str) -> Result<(), Refusal> {
    length("name", name.len(), 1..=KEY_NAME_BYTES_MAX)?;
    if !is_key_name(name) {
        return Err(invalid("name", "letters, digits and .-_@", format!("{name:?}")));
    }
    Ok(())
}

fn check_regions(change: &RegionsChange) -> Result<(), Refusal> {
    match change {
        RegionsChange::SetPrimary(region) => length("region", region.len(), 0..=NAME_BYTES_MAX),
        RegionsChange::InitPrimary(region) | RegionsChange::Switch(region, _) => {
            length("region", region.len(), 1..=NAME_BYTES_MAX)
        }
        RegionsChange::RecordDrill(drill) => {
            length("target", drill.target.len(), 1..=2 * NAME_BYTES_MAX)
        }
        RegionsChange::Report(node, _) | RegionsChange::SetUnresponsive(node, _) => {
            check_node("node", *node)
        }
    }
}

fn check_author(author: &Author) -> Result<(), Refusal> {
    length("author.who", author.who.len(), 0..=NAME_BYTES_MAX)?;
    length("author.why", author.why.len(), 0..=TEXT_BYTES_MAX)
}

fn check_holder(job: JobId, token: FencingToken) -> Result<(), Refusal> {
    check_job(job)?;
    if token.0 == 0 { Err(invalid("token", "a number above 0", 0)) } else { Ok(()) }
}

fn check_job(job: JobId) -> Result<(), Refusal> {
    if job.0 == 0 { Err(invalid("job", "a ulid above 0", 0)) } else { Ok(()) }
}

fn check_node(field: &str, node: NodeId) -> Result<(), Refusal> {
    if node.0 == 0 { Err(invalid(field, "a node id above 0", 0)) } else { Ok(()) }
}

fn length(field: &str, bytes: usize, range: RangeInclusive<usize>) -> Result<(), Refusal> {
    bounded(field, "bytes", bytes, range)
}

fn count(field: &str, items: usize, range: RangeInclusive<usize>) -> Result<(), Refusal> {
    bounded(field, "items", items, range)
}

fn bounded(
    field: &str,
    unit: &str,
    got: usize,
    range: RangeInclusive<usize>,
) -> Result<(), Refusal> {
    if range.contains(&got) {
        return Ok(());
    }
    Err(invalid(field, &format!("{} to {} {unit}", range.start(), range.end()), got))
}

/// Says what was expected and what came, without repeating the text that came: it may be huge.
fn invalid(field: &str, expected: &str, got: impl Display) -> Refusal {
    Refusal::Invalid(format!("{field}: expected {expected}, got {got}"))
}
