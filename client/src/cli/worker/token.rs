//! `atelier worker token`: creates a worker key, and prints the token that contains it.

use atelier_client::{AnonymousAccess, ApiKey, Client, NewWorkerToken, WorkerToken};

use super::args::TokenArgs;
use crate::cli::auth::keys::{check_name, expiry, not_created, orphan_hint, print_secret};
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::json::Body;
use crate::cli::output::json::auth::KeyView;
use crate::cli::output::text::note;

pub(super) async fn run(context: &Context, args: TokenArgs) -> Result<Exit, Failure> {
    check_name(&args.name)?;
    let mut new = NewWorkerToken::new(args.name);
    (new.expires_in, new.addresses, new.pool) = (args.expires, args.addresses, args.pool);
    let (client, key, name) = (context.client(PATIENCE_CHANGE)?, ApiKey::generate()?, &new.name);
    let is_open = client.who_am_i().await?.anonymous == AnonymousAccess::Admin;
    let flags = match &new.pool {
        Some(pool) => pool_flags(&client, pool).await?,
        None => String::new(),
    };
    context.say_on_interrupt(orphan_hint(name));
    let created = client.create_worker_token(&key, &new, &args.audit.author()).await;
    let token = created.map_err(|error| not_created(name, error))?;
    let warnings = warnings(&token, is_open);
    let body = Body::WorkerToken {
        token: token.expose_secret().to_owned(),
        info: KeyView::new(&token.key, None),
        addresses: token.addresses.clone(),
        tls: token.tls,
        warnings: warnings.clone(),
    };
    print_secret(context, name, token.expose_secret(), body)?;
    let service = match new.pool {
        Some(_) => "",
        None => "\nor, as a service, pass the token to: atelier deploy install",
    };
    note(&format!(
        "created key {name} (role worker, expires {}); the token cannot be shown again\n\
         on each machine that can reach {}, run: atelierd worker TOKEN{flags}{service}",
        expiry(&token.key),
        token.addresses.join(" or "),
    ));
    warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    Ok(Exit::Ok)
}

/// Returns the flags with which a worker serves a pool. Its first worker creates a new one.
async fn pool_flags(client: &Client, pool: &str) -> Result<String, Failure> {
    let known = client.list_pools().await?.into_iter().find(|it| it.name == pool);
    let protocol = known.map(|known| known.protocol).unwrap_or_else(|| {
        note(&format!(
            "there is no pool {pool} yet; its first worker creates it, with --protocol comfyui or \
             openai-images"
        ));
        "comfyui".to_owned()
    });
    let upstream = if protocol == "comfyui" { "http://127.0.0.1:8188" } else { "URL" };
    Ok(format!(" --upstream {upstream} --protocol {protocol} --serves {pool}"))
}

fn warnings(token: &WorkerToken, is_open: bool) -> Vec<&'static str> {
    let all = [
        (
            token.is_local(),
            "all addresses are loopback addresses, so the token works only on the nodes' machine; \
             for other machines, create one with --address HOST:PORT",
        ),
        (
            !token.tls,
            "the nodes have no TLS, so the key, prompts and images travel unencrypted; set tls.* \
             on them, then create a new token",
        ),
        (
            is_open,
            "the cluster is open, so anyone who reaches it is an administrator, a worker's host \
             too; close it with `atelier auth anonymous none`",
        ),
        (
            token.needs_client_certificate,
            "the nodes require client certificates, which a token does not contain, so they will \
             refuse its workers",
        ),
    ];
    all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning)).collect()
}
