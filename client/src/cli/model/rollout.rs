//! `atelier model rollout`, `promote` and `rollback`.

use atelier_client::{Client, Error, Models, Rollout, RolloutPhase, RolloutRequest};

use super::args::{RolloutArgs, StepArgs};
use super::follow::{Follower, Step};
use super::poll::Poller;
use super::{describe, plan, refused, report};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::engine_warnings;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

pub(super) async fn start(context: &Context, args: RolloutArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let mut request = RolloutRequest::new(args.name);
    (request.share_percent, request.soak_s) = (args.share, args.soak);
    (request.manual, request.dry_run) = (args.manual, args.dry_run);
    let models =
        client.start_rollout(&request, &args.step.audit.author()).await.map_err(refused)?;
    let rollout = rollout_of(&models)?;
    for warning in plan::warnings(&models, rollout) {
        note(&format!("warning: {warning}"));
    }
    if args.dry_run {
        let text = plan::lines(&models, rollout).join("\n");
        note("dry run: nothing was changed");
        return report(context, models, &text);
    }
    conclude(context, &client, models, args.step.wait, RolloutPhase::Succeeded).await
}

pub(super) async fn promote(context: &Context, args: StepArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let number = last_rollout(&client, "promote").await?.number;
    let models = client.promote_rollout(number, &args.audit.author()).await.map_err(refused)?;
    conclude(context, &client, models, args.wait, RolloutPhase::Succeeded).await
}

pub(super) async fn roll_back(context: &Context, args: StepArgs) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_CHANGE)?;
    let Rollout { number, phase, .. } = last_rollout(&client, "roll back").await?;
    if phase == RolloutPhase::RolledBack {
        return Err(Failure::new(Exit::Conflict, "the last rollout was already rolled back")
            .hint("to return to an earlier version, run `atelier model rollout NAME`"));
    }
    let models = client.roll_back(number, &args.audit.author()).await.map_err(refused)?;
    // A rollout that had succeeded is reverted by a new one, which has to succeed.
    let is_aborted = rollout_of(&models)?.number == number;
    let goal = if is_aborted { RolloutPhase::RolledBack } else { RolloutPhase::Succeeded };
    conclude(context, &client, models, args.wait, goal).await
}

async fn last_rollout(client: &Client, verb: &str) -> Result<Rollout, Failure> {
    let rollout = client.models().await.map_err(refused)?.rollout;
    rollout.ok_or_else(|| {
        Failure::new(Exit::Conflict, format!("there is no rollout to {verb}"))
            .hint("start one with `atelier model rollout NAME`")
    })
}

fn rollout_of(models: &Models) -> Result<&Rollout, Error> {
    let what = || "expected a rollout, got none".to_owned();
    models.rollout.as_ref().ok_or_else(|| Error::Malformed { what: what() })
}

/// Reports a change of a rollout. With `wait`, follows it, and fails unless it ends in `goal`.
async fn conclude(
    context: &Context,
    client: &Client,
    mut models: Models,
    wait: bool,
    goal: RolloutPhase,
) -> Result<Exit, Failure> {
    let rollout = rollout_of(&models)?;
    if !wait {
        let text = describe::rollout(&models, rollout);
        note("follow it with `atelier model status --watch`");
        return report(context, models, &text);
    }
    context.say_on_interrupt("the cluster continues; see `atelier model status`".to_owned());
    let mut follower = Follower::new(rollout.clone());
    let waited = follow(Poller::new(context, client), &mut follower, &mut models).await;
    let ended = describe::rollout(&models, &follower.rollout);
    let active = describe::version(&models, follower.final_version());
    if !follower.rollout.phase.is_terminal() || follower.rollout.phase == goal {
        waited?;
        describe::promotion(&follower.rollout).inspect(|line| note(line));
        engine_warnings::print(client).await;
        return report(context, models, &format!("{ended}\nactive: {active}"));
    }
    report(context, models, &format!("active: {active}"))?;
    let unsettled = waited.err().into_iter().flat_map(|it| [vec![it.what], it.why].concat());
    Err(Failure::new(Exit::Failed, ended)
        .why(unsettled)
        .hint("`atelier model status` shows the probes and the state of each node"))
}

/// Updates `models` until the follower is done.
async fn follow(
    mut poller: Poller<'_>,
    follower: &mut Follower,
    models: &mut Models,
) -> Result<(), Failure> {
    loop {
        let (line, step) = follower.observe(models);
        if let Some(line) = line {
            poller.progress.remark(&line);
        }
        match step {
            Step::Done => return Ok(()),
            Step::Stuck => {
                return Err(Failure::new(
                    Exit::Partial,
                    "some nodes cannot load the active version",
                )
                .why(describe::faults(models))
                .hint("free disk space on them; they keep trying"));
            }
            Step::Wait(activity) => {
                poller.warn_of_faults(models);
                *models = poller.next(activity).await?;
            }
        }
    }
}
