//! `atelier member drain`, `resume` and `label`.

use std::time::Duration;

use atelier_client::{Client, Error, Member, MemberUpdate, NodeId, Role};
use tokio::time::{Instant, sleep};

use super::args::Label;
use super::lookup::find;
use super::wait;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::member::MemberView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{ids, note};
use crate::cli::output::wording::{Wording, count};

/// Between two looks at what a draining member still draws.
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn drain(
    context: &Context,
    client: &Client,
    member: &Member,
    wait: bool,
    why: String,
) -> Result<Exit, Failure> {
    let node = member.node;
    let update = MemberUpdate { draining: Some(true), why, ..MemberUpdate::default() };
    let mut drained = match member.draining {
        true => {
            note(&format!("member {node} is already draining"));
            member.clone()
        }
        false => client.set_member(node, &update).await?,
    };
    // As it is now: to hand over whoever leads meanwhile would bring the lead to another one that drains.
    if drained.leader {
        match client.transfer_leader(None).await {
            Ok(heir) => {
                note(&format!("member {heir} is now the leader"));
                drained.leader = false;
            }
            // It drains all the same.
            Err(Error::Conflict { message, .. }) => {
                note(&format!("member {node} remains the leader: {message}"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    if wait {
        drained = idle(context, client, drained).await?;
    }
    let text = match drained.leases {
        0 => {
            format!(
                "member {node} is drained: stop its process, or run `atelier member resume \
                 {node}`"
            )
        }
        leases => format!("member {node} is draining; running jobs: {leases}"),
    };
    report(context, &drained, &text)
}

/// Says who draws once a member drains.
pub(crate) fn who_draws(members: &[Member], drained: NodeId) -> String {
    let served = members.iter().find(|it| it.node == drained).and_then(Member::served_model);
    let others =
        members.iter().filter(|it| it.node != drained && it.served_model() == served && draws(it));
    let others: Vec<_> = others.map(|member| member.node).collect();
    match others.len() {
        0 => format!(
            "no worker will remain: jobs will wait until you run `atelier member resume \
             {drained}`"
        ),
        1 => format!("member {} continues to run jobs", others[0]),
        _ => format!("members {} continue to run jobs", ids(&others)),
    }
}

fn draws(member: &Member) -> bool {
    member.alive && member.slots > 0 && !member.draining
}

/// Tells what a drain would do.
pub(crate) fn try_out(context: &Context, member: &Member) -> Result<Exit, Failure> {
    if member.leader {
        note(&format!("member {} is the leader, and would transfer leadership", member.node));
    }
    note("dry run: nothing was changed");
    report(
        context,
        member,
        &format!("member {} is running {}", member.node, Wording::stdout().jobs(member.leases)),
    )
}

pub(crate) async fn resume(
    context: &Context,
    client: &Client,
    member: &Member,
    why: String,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let update = MemberUpdate { draining: Some(false), why, ..MemberUpdate::default() };
    if !member.draining {
        let text = format!("member {} is not draining; nothing was changed", member.node);
        return report(context, member, &text);
    }
    if dry_run {
        note("dry run: nothing was changed");
        return report(
            context,
            member,
            &format!("member {} would receive jobs again", member.node),
        );
    }
    let resumed = client.set_member(member.node, &update).await?;
    report(context, &resumed, &format!("member {} receives jobs again", member.node))
}

pub(crate) async fn label(
    context: &Context,
    client: &Client,
    member: &Member,
    labels: Vec<Label>,
    dry_run: bool,
) -> Result<Exit, Failure> {
    let mut update = MemberUpdate::default();
    for label in labels {
        check_plain(&label)?;
        match label {
            Label::Set(key, value) => drop(update.labels_set.insert(key, value)),
            Label::Remove(key) => update.labels_removed.push(key),
        }
    }
    let labelled = if dry_run {
        note("dry run: nothing was changed");
        let mut member = member.clone();
        member.labels.retain(|key, _| !update.labels_removed.contains(key));
        member.labels.extend(update.labels_set);
        member
    } else {
        client.set_member(member.node, &update).await?
    };
    let view = MemberView::new(&labelled);
    report(context, &labelled, &format!("member {}: {}", member.node, view.labels()))
}

/// Refuses what would steer the terminal of whoever lists the members. Not while the arguments are
/// read: there what came is repeated as it came.
fn check_plain(label: &Label) -> Result<(), Failure> {
    let text = match label {
        Label::Set(key, value) => format!("{key}={value}"),
        Label::Remove(key) => format!("{key}-"),
    };
    if text.contains(char::is_control) {
        let what = format!("a label must not contain control characters, got {text:?}");
        return Err(Failure::new(Exit::Usage, what).hint("nothing was changed"));
    }
    Ok(())
}

/// Waits until a member draws nothing, and leads nobody unless it keeps the lead, or all who could lead are as unfit.
async fn idle(context: &Context, client: &Client, member: Member) -> Result<Member, Failure> {
    let deadline = wait::deadline(context);
    let total = u64::from(member.leases);
    let bar = wait::bar(total, format!("waiting for the jobs of member {}", member.node));
    loop {
        let members = client.members().await?;
        let now = match find(&members, member.node) {
            // It has left or was removed, so its jobs are back in the queue.
            Err(_) if member.is_ephemeral() => Member { leases: 0, alive: false, ..member.clone() },
            found => found?.clone(),
        };
        bar.set_position(total.saturating_sub(u64::from(now.leases)));
        let may_lead = member.leader || !has_heir(&members);
        if now.leases == 0 && (may_lead || !now.leader) {
            bar.finish_and_clear();
            return Ok(now);
        }
        if Instant::now() >= deadline {
            let jobs = count(now.leases, "job", "jobs");
            return Err(wait::late(format!("member {} is still running {jobs}", member.node)));
        }
        sleep(PAUSE).await;
    }
}

/// Whether somebody could take the lead who would keep it.
fn has_heir(members: &[Member]) -> bool {
    let mut voters = members.iter().filter(|member| member.role == Role::Voter && !member.leader);
    voters.any(|member| member.alive && !member.witness && !member.draining)
}

fn report(context: &Context, member: &Member, text: &str) -> Result<Exit, Failure> {
    if context.output.is_json() {
        let members = vec![MemberView::new(member)];
        context.output.document(&Document::from(Body::Members { members }))?;
    } else {
        context.output.line(text)?;
    }
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::member;

    #[test]
    fn a_drain_says_who_goes_on() {
        let worker = |node| Member { slots: 1, ..member(node, "toy@a") };
        let said = |members: &[Member]| who_draws(members, 1);
        assert!(said(&[worker(1)]).starts_with("no worker will remain"));
        let gone = Member { alive: false, ..worker(3) };
        assert_eq!(said(&[worker(1), worker(2), gone]), "member 2 continues to run jobs");
        assert_eq!(said(&[worker(1), worker(2), worker(3)]), "members 2, 3 continue to run jobs");
    }
}
