//! `atelier auth` and `atelier key`: API keys and anonymous access.

mod anonymous;
pub(crate) mod args;
pub(crate) mod keys;
pub(crate) mod limits;
mod recover;

use atelier_client::Error;

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::auth::WhoamiView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::dash;
use args::AuthCommand;

pub(crate) async fn run(context: &Context, command: AuthCommand) -> Result<Exit, Failure> {
    match command {
        AuthCommand::Whoami => who_am_i(context).await,
        AuthCommand::Anonymous(args) => anonymous::run(context, args).await,
        AuthCommand::Recover(args) => recover::run(context, args).await,
    }
}

async fn who_am_i(context: &Context) -> Result<Exit, Failure> {
    let caller = context.any_client(PATIENCE_ASK)?.who_am_i().await.map_err(refused)?;
    if context.output.is_json() {
        context.output.document(&Document::from(Body::Whoami(WhoamiView::new(&caller))))?;
        return Ok(Exit::Ok);
    }
    let key = caller.key.as_ref();
    let row = vec![
        dash(key.map(|key| &key.name)),
        caller.role.map_or("none", |role| role.as_str()).to_owned(),
        dash(caller.tenant.as_ref()),
        dash(key.map(keys::expiry)),
        caller.anonymous.to_string(),
    ];
    context.output.table(&["key", "role", "tenant", "expires", "anonymous"], &[row])?;
    Ok(Exit::Ok)
}

/// Converts an error, with hints about keys instead of jobs.
fn refused(error: Error) -> Failure {
    let hint = match error {
        Error::NotFound { .. } => "`atelier key list` lists the keys",
        Error::AlreadyExists { .. } => {
            "choose another name, or run `atelier key revoke NAME` first"
        }
        Error::UnknownChange { .. } => "check before retrying: `atelier key list`",
        Error::Conflict { .. } => return Failure::from(error).hinted([]),
        _ => return error.into(),
    };
    Failure::from(error).hinted([hint.to_owned()])
}
