//! `atelier key`: creates, lists, limits and revokes API keys.

use atelier_client::{AnonymousAccess, ApiKey, Author, Client, Error, KeyInfo, KeyRole, NewKey};
use atelier_proto::credentials::{Fingerprint, KEY_PREFIX};
use atelier_proto::worker_token;

use super::args::{CreateArgs, KeyCommand};
use super::{limits, refused};
use crate::cli::connection::context::{Context, PATIENCE_ASK, PATIENCE_CHANGE};
use crate::cli::connection::reader::Reader;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::auth::{KeyView, LimitsView};
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::{dash, note, rfc3339};

const KEY_NAME_BYTES_MAX: usize = 64;

pub(crate) async fn run(context: &Context, command: KeyCommand) -> Result<Exit, Failure> {
    match command {
        KeyCommand::Create(args) => create(context, args).await,
        KeyCommand::List(stale) => list(context, Reader::new(context, stale).await?).await,
        KeyCommand::Limit { name, limits, audit } => {
            check_name(&name)?;
            let client = context.client(PATIENCE_CHANGE)?;
            let limits = limits::set(&client, &name, limits, &audit.author()).await?;
            if context.output.is_json() {
                context.output.document(&Document::from(Body::KeyLimits { name, limits }))?;
            } else {
                context.output.line(&limits_line(&name, limits))?;
            }
            Ok(Exit::Ok)
        }
        KeyCommand::Revoke { name, audit } => revoke(context, &name, &audit.author()).await,
    }
}

async fn revoke(context: &Context, name: &str, author: &Author) -> Result<Exit, Failure> {
    check_name(name)?;
    let client = context.client(PATIENCE_CHANGE)?;
    // They are gone afterwards. A failure to count them must not delay a revocation any further.
    let workers = context.any_client(PATIENCE_ASK)?.workers().await.ok();
    let key = client.revoke_key(name, author).await.map_err(refused)?;
    let workers = workers.filter(|_| key.role == KeyRole::Worker);
    let workers_removed =
        workers.map(|all| all.iter().filter(|it| it.key.as_deref() == Some(name)).count());
    if context.output.is_json() {
        let body = Body::KeyRevoked { key: KeyView::new(&key, None), workers_removed };
        context.output.document(&Document::from(body))?;
        return Ok(Exit::Ok);
    }
    context.output.line(&match workers_removed {
        None => format!("revoked key {name}"),
        Some(0) => format!("revoked key {name}, which no worker was using"),
        Some(1) => format!("revoked key {name} and removed its worker"),
        Some(count) => format!("revoked key {name} and removed its {count} workers"),
    })?;
    Ok(Exit::Ok)
}

async fn create(context: &Context, args: CreateArgs) -> Result<Exit, Failure> {
    check_name(&args.name)?;
    if args.role == KeyRole::Worker {
        return Err(Failure::new(Exit::Usage, "a worker needs a token, which contains its key")
            .hint(format!("create one with `atelier worker token {}`", args.name)));
    }
    let mut new = NewKey::new(args.name, args.role);
    (new.tenant, new.expires_in) = (args.tenant, args.expires);
    let (client, key) = (context.client(PATIENCE_CHANGE)?, ApiKey::generate()?);
    context.say_on_interrupt(orphan_hint(&new.name));
    let (name, author) = (&new.name, args.audit.author());
    let created = client.create_key(&key, &new, &author).await;
    let info = created.map_err(|error| not_created(name, error))?;
    let limits = if args.limits.jobs_per_minute.or(args.limits.images_per_day).is_none() {
        // A revoked key with this name may have left its limits. They are only reported.
        client.settings().await.ok().map(|settings| limits::of(&settings, name))
    } else {
        match limits::set(&client, name, args.limits, &author).await {
            Ok(limits) => Some(limits),
            Err(error) => return Err(withdraw(&client, name, &author, error).await),
        }
    };
    let exit = print_new(context, &key, info, limits)?;
    if limits.is_some_and(|limits| limits::describe(limits).is_none()) {
        warn_of_lost_limits(&client, &new).await;
    }
    Ok(exit)
}

/// A key for an existing tenant probably replaces another, whose limits belong to that one's name.
async fn warn_of_lost_limits(client: &Client, new: &NewKey) {
    let Some(tenant) = &new.tenant else { return };
    let (Ok(list), Ok(settings)) = tokio::join!(client.keys(), client.settings()) else { return };
    for other in list.keys.iter().filter(|key| key.tenant.as_ref() == Some(tenant)) {
        if let Some(limits) = limits::describe(limits::of(&settings, &other.name)) {
            let (name, other) = (&new.name, &other.name);
            note(&format!(
                "warning: key {other} of this tenant is limited to {limits}, but key {name} has no \
                 limits; see `atelier key limit --help`"
            ));
        }
    }
}

/// Revokes a new key whose limits could not be set. Its secret has not left this process.
async fn withdraw(client: &Client, name: &str, author: &Author, error: Error) -> Failure {
    let cause = Failure::from(error);
    let what = format!("cannot set the limits of key {name}, so its secret is not shown");
    let hint = match client.revoke_key(name, author).await {
        Ok(_) => "the key was revoked; create it again when the cause is fixed".to_owned(),
        Err(_) => format!("run `atelier key revoke {name}`, then create it again"),
    };
    Failure::new(cause.exit, what).why([cause.what]).why(cause.why).hint(hint)
}

fn limits_line(name: &str, limits: LimitsView) -> String {
    match limits::describe(limits) {
        Some(limits) => format!("key {name} is limited to {limits}"),
        None => format!("key {name} has no limits"),
    }
}

/// Keeps a secret that was given instead of a name out of messages and the audit log.
pub(crate) fn check_name(name: &str) -> Result<(), Failure> {
    // A valid name may begin so, but is shorter than any token.
    if name.contains(worker_token::PREFIX) && name.len() > KEY_NAME_BYTES_MAX {
        return Err(Failure::new(Exit::Usage, "expected the name of a key, got a worker token")
            .hint("`atelier key list` shows the names"));
    }
    if name.contains(KEY_PREFIX) {
        return Err(Failure::new(Exit::Usage, "expected the name of a key, got an API key")
            .hint("`atelier auth whoami` shows the name of the key in use"));
    }
    Ok(())
}

pub(crate) fn not_created(name: &str, error: Error) -> Failure {
    match error {
        Error::UnknownChange { .. } => Failure::from(error).hinted([orphan_hint(name)]),
        _ => refused(error),
    }
}

pub(crate) fn orphan_hint(name: &str) -> String {
    format!("retry the command; if the name is taken, run `atelier key revoke {name}` first")
}

/// Prints a new key: the secret alone on standard output, so that it can be redirected.
pub(super) fn print_new(
    context: &Context,
    key: &ApiKey,
    info: KeyInfo,
    limits: Option<LimitsView>,
) -> Result<Exit, Failure> {
    let tenant = info.tenant.as_ref().map(|it| format!(", tenant {it}")).unwrap_or_default();
    let (name, role, expiry) = (info.name.clone(), info.role, expiry(&info));
    let is_permanent_admin = role == KeyRole::Admin && expiry == "never";
    let secret = key.expose_secret();
    let body = Body::KeyCreated { key: secret.to_owned(), info: KeyView::new(&info, limits) };
    print_secret(context, &name, secret, body)?;
    note(&format!(
        "created key {name} (role {role}{tenant}, expires {expiry}); it cannot be shown again"
    ));
    if let Some(limits) = limits.filter(|limits| limits::describe(*limits).is_some()) {
        note(&limits_line(&name, limits));
    }
    if let Some(fingerprint) =
        Fingerprint::of_key(key.expose_secret()).filter(|_| is_permanent_admin)
    {
        note(&format!("if it replaces the nodes' auth.admin_key, set that to \"{fingerprint}\""));
    }
    Ok(Exit::Ok)
}

/// Prints a new key's secret, or the document that contains it.
pub(crate) fn print_secret(
    context: &Context,
    name: &str,
    secret: &str,
    body: Body,
) -> Result<(), Failure> {
    let printed = match context.output.is_json() {
        true => context.output.document(&Document::from(body)),
        false => context.output.line(secret),
    };
    if printed.is_err() || !context.output.is_read() {
        let what = format!("key {name} was created, but could not be written to standard output");
        return Err(Failure::new(Exit::Failed, what)
            .why(printed.err().map(|failure| failure.what))
            .hint(format!("run `atelier key revoke {name}`, then create it again")));
    }
    Ok(())
}

async fn list(context: &Context, reader: Reader) -> Result<Exit, Failure> {
    let list = reader.client.keys().await.map_err(refused)?;
    let settings = reader.client.settings().await?;
    let limits = |key: &KeyInfo| match key.role {
        // A revoked API key with this name may have left its limits.
        KeyRole::Worker => LimitsView { jobs_per_minute: None, images_per_day: None },
        _ => limits::of(&settings, &key.name),
    };
    if context.output.is_json() {
        let view = |key: &KeyInfo| KeyView::new(key, Some(limits(key)));
        let keys = list.keys.iter().map(view).collect();
        reader.document(context, Body::Keys { keys, anonymous: list.anonymous.as_str() })?;
        return Ok(Exit::Ok);
    }
    let row = |key: &KeyInfo| {
        let (tenant, created) = (dash(key.tenant.as_ref()), context.output.moment(key.created_ms));
        let (name, role, id) = (key.name.clone(), key.role.to_string(), key.id.clone());
        let (jobs, images) = (dash(limits(key).jobs_per_minute), dash(limits(key).images_per_day));
        vec![name, role, tenant, created, expiry(key), id, jobs, images]
    };
    let rows = list.keys.iter().map(|key| (row(key), key.pool.as_ref()));
    let header = ["name", "role", "tenant", "created", "expires", "id", "jobs/min", "images/day"];
    crate::cli::pool::table_with_column(context, &header, rows)?;
    if list.anonymous == AnonymousAccess::Admin {
        note("callers without a key may do everything; see `atelier auth anonymous --help`");
    }
    reader.told();
    Ok(Exit::Ok)
}

pub(crate) fn expiry(key: &KeyInfo) -> String {
    key.expires_ms.map_or_else(|| "never".to_owned(), rfc3339)
}
