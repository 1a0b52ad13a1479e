//! `atelier auth anonymous`: opens or closes a cluster.

use atelier_client::{AnonymousAccess, AnonymousCaller, AnonymousChange};

use super::args::AnonymousArgs;
use super::refused;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::operator::confirm;
use crate::cli::output::json::auth::AnonymousView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{aligned, note};

const HEADER: [&str; 8] =
    ["node", "address", "user agent", "needs", "route", "requests", "last", "afterwards"];

pub(super) async fn run(context: &Context, args: AnonymousArgs) -> Result<Exit, Failure> {
    let (client, level) = (context.client(PATIENCE_CHANGE)?, args.level);
    let plan = client.check_anonymous(level).await.map_err(refused)?;
    if args.dry_run {
        print(context, &plan, true)?;
    }
    if !plan.obstacles.is_empty() {
        let what = format!("anonymous access cannot be set to {level}; nothing was changed");
        return Err(Failure::new(Exit::Conflict, what).why(plan.obstacles));
    }
    if args.dry_run {
        return Ok(Exit::Ok);
    }
    if !args.yes && plan.before != level {
        let affected = rows(context, plan.callers.iter().filter(|caller| caller.refused));
        if level == AnonymousAccess::Admin {
            note("warning: anyone who can reach a node will have full control of the cluster");
        } else if !affected.is_empty() {
            note(&format!("these callers will need a key:\n{}", aligned(&HEADER, &affected)));
        }
        let to = format!("to change anonymous access from {}", plan.before);
        confirm(level.as_str(), &to, "anonymous access was not changed").await?;
    }
    let change = client.set_anonymous(level, &args.audit.author()).await.map_err(refused)?;
    print(context, &change, false)?;
    Ok(Exit::Ok)
}

fn print(context: &Context, change: &AnonymousChange, dry_run: bool) -> Result<(), Failure> {
    if context.output.is_json() {
        let body = Body::AnonymousChange(AnonymousView::new(change, dry_run));
        return context.output.document(&Document::from(body));
    }
    let (before, after) = (change.before, change.after);
    if !dry_run {
        return context.output.line(&match before == after {
            true => format!("anonymous access is {after}"),
            false => format!("anonymous access changed from {before} to {after}"),
        });
    }
    context.output.table(&HEADER, &rows(context, change.callers.iter()))?;
    note(&format!("dry run: anonymous access is {before}, and would become {after}"));
    Ok(())
}

fn rows<'a>(
    context: &Context,
    callers: impl Iterator<Item = &'a AnonymousCaller>,
) -> Vec<Vec<String>> {
    let row = |caller: &AnonymousCaller| {
        vec![
            caller.node.to_string(),
            caller.address.clone(),
            caller.user_agent.clone(),
            caller.permission.clone(),
            caller.route.clone(),
            caller.requests.to_string(),
            context.output.moment(caller.last_ms),
            if caller.refused { "refused" } else { "allowed" }.to_owned(),
        ]
    };
    callers.map(row).collect()
}
