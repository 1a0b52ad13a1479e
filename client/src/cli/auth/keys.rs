//! `atelier key`: creates, lists and revokes API keys.

use atelier_client::{AnonymousAccess, ApiKey, Error, KeyInfo, KeyRole, NewKey};
use atelier_proto::credentials::{Fingerprint, KEY_PREFIX};

use super::args::{CreateArgs, KeyCommand};
use super::refused;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::auth::KeyView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, rfc3339};

pub(crate) async fn run(context: &Context, command: KeyCommand) -> Result<Exit, Failure> {
    match command {
        KeyCommand::Create(args) => create(context, args).await,
        KeyCommand::List(stale) => list(context, Reader::new(context, stale).await?).await,
        KeyCommand::Revoke { name, audit } => {
            check_name(&name)?;
            let client = context.client(PATIENCE_CHANGE)?;
            let key = client.revoke_key(&name, &audit.author()).await.map_err(refused)?;
            if context.output.is_json() {
                context.output.document(&Document::from(Body::KeyRevoked(key.into())))?;
            } else {
                context.output.line(&format!("revoked key {name}"))?;
            }
            Ok(Exit::Ok)
        }
    }
}

async fn create(context: &Context, args: CreateArgs) -> Result<Exit, Failure> {
    check_name(&args.name)?;
    let mut new = NewKey::new(args.name, args.role);
    (new.tenant, new.expires_in) = (args.tenant, args.expires);
    let (client, key) = (context.client(PATIENCE_CHANGE)?, ApiKey::generate()?);
    context.say_on_interrupt(orphan_hint(&new.name));
    let created = client.create_key(&key, &new, &args.audit.author()).await;
    print_new(context, &key, created.map_err(|error| not_created(&new.name, error))?)
}

/// Keeps a secret that was given instead of a name out of messages and the audit log.
pub(super) fn check_name(name: &str) -> Result<(), Failure> {
    if name.contains(KEY_PREFIX) {
        return Err(Failure::new(Exit::Usage, "expected the name of a key, got an API key")
            .hint("`atelier auth whoami` shows the name of the key in use"));
    }
    Ok(())
}

pub(super) fn not_created(name: &str, error: Error) -> Failure {
    match error {
        Error::UnknownChange { .. } => Failure::from(error).hinted([orphan_hint(name)]),
        _ => refused(error),
    }
}

fn orphan_hint(name: &str) -> String {
    format!("retry the command; if the name is taken, run `atelier key revoke {name}` first")
}

/// Prints a new key: the secret alone on standard output, so that it can be redirected.
pub(super) fn print_new(context: &Context, key: &ApiKey, info: KeyInfo) -> Result<Exit, Failure> {
    let tenant = info.tenant.as_ref().map(|it| format!(", tenant {it}")).unwrap_or_default();
    let (name, role, expiry) = (info.name.clone(), info.role, expiry(&info));
    let is_permanent_admin = role == KeyRole::Admin && expiry == "never";
    let printed = if context.output.is_json() {
        let body = Body::KeyCreated { key: key.expose_secret().to_owned(), info: info.into() };
        context.output.document(&Document::from(body))
    } else {
        context.output.line(key.expose_secret())
    };
    if printed.is_err() || !context.output.is_read() {
        let what = format!("key {name} was created, but could not be written to standard output");
        return Err(Failure::new(Exit::Failed, what)
            .why(printed.err().map(|failure| failure.what))
            .hint(format!("run `atelier key revoke {name}`, then create it again")));
    }
    note(&format!(
        "created key {name} (role {role}{tenant}, expires {expiry}); it cannot be shown again"
    ));
    if let Some(fingerprint) =
        Fingerprint::of_key(key.expose_secret()).filter(|_| is_permanent_admin)
    {
        note(&format!("if it replaces the nodes' auth.admin_key, set that to \"{fingerprint}\""));
    }
    Ok(Exit::Ok)
}

async fn list(context: &Context, reader: Reader) -> Result<Exit, Failure> {
    let list = reader.client.keys().await.map_err(refused)?;
    if context.output.is_json() {
        let keys = list.keys.into_iter().map(KeyView::from).collect();
        reader.document(context, Body::Keys { keys, anonymous: list.anonymous.as_str() })?;
        return Ok(Exit::Ok);
    }
    let row = |key: &KeyInfo| {
        let (tenant, created) = (dash(key.tenant.as_ref()), context.output.moment(key.created_ms));
        vec![key.name.clone(), key.role.to_string(), tenant, created, expiry(key), key.id.clone()]
    };
    let rows: Vec<_> = list.keys.iter().map(row).collect();
    context.output.table(&["name", "role", "tenant", "created", "expires", "id"], &rows)?;
    if list.anonymous == AnonymousAccess::Admin {
        note("callers without a key may do everything; see `atelier auth anonymous --help`");
    }
    reader.told();
    Ok(Exit::Ok)
}

pub(super) fn expiry(key: &KeyInfo) -> String {
    key.expires_ms.map_or_else(|| "never".to_owned(), rfc3339)
}
