//! `atelier deploy`: writes a bundle, installs a service, issues a certificate, or
//! configures a load balancer.

mod admission;
pub(crate) mod args;
mod backend;
pub(crate) mod bundle;
pub(crate) mod ca;
mod current_bundle;
mod directory;
mod gdnsd;
mod host;
mod install;
mod keepalived;
mod manager;
mod mounts;
pub(crate) mod new_files;
mod node_client;
mod node_config;
mod proxy;
mod supervisor;
#[cfg(test)]
mod tests;
mod worker_user;

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::member::lookup::permanent;
use crate::cli::output::text::note;
use args::{Balancer, CertificateArgs, DeployCommand};

pub(crate) async fn run(context: &Context, command: DeployCommand) -> Result<Exit, Failure> {
    match command {
        DeployCommand::Balancer(command) => balancer(context, command).await,
        DeployCommand::Certificate(args) => certificate(context, &args),
        DeployCommand::Bundle(args) => current_bundle::run(context, &args).await,
        DeployCommand::Install(args) => install::run(context, &args).await,
    }
}

fn certificate(context: &Context, args: &CertificateArgs) -> Result<Exit, Failure> {
    let ca = ca::Ca::read(&args.directory)?;
    let mut files = ca.issue(&args.name, &args.hosts)?;
    // A worker has only the CA's fingerprint, so a proxy must send the CA's certificate too.
    files[0].text.push_str(&ca.certificate);

    for path in new_files::write_all(&args.directory, &files)? {
        context.output.line(&path)?;
    }
    note("copy both files and ca.pem to the machine; a node names them in [tls]");
    Ok(Exit::Ok)
}

async fn balancer(context: &Context, command: Balancer) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_ASK)?;
    let members = permanent(&client.members().await?);
    let primary =
        if backend::has_regions(&members) { client.regions().await?.primary } else { None };
    let backends = backend::of(&members, primary.as_deref())?;
    // A node uses TLS on both of its ports or on neither.
    let tls = context.connection.tls.absolute()?;
    let mut ca = tls.ca();
    if let (Balancer::Nginx { args, .. } | Balancer::Haproxy(args), Some(_)) = (&command, ca) {
        proxy::warn_if_unencrypted(args);
        ca = args.ca_path.as_deref().or(ca);
    }
    let text = match &command {
        Balancer::Nginx { args, prefix, editor } => {
            proxy::nginx(&backends, args, ca, prefix.as_deref(), editor)?
        }
        Balancer::Haproxy(args) => proxy::haproxy(&backends, args, ca)?,
        Balancer::Keepalived(args) => keepalived::render(&backends, args, ca.is_some()).await?,
        Balancer::Gdnsd { listen } => gdnsd::render(&backends, *listen, ca.is_some()).await?,
    };
    backend::warn_if_unreachable(&backends).await;
    context.output.bytes(text.as_bytes())?;
    Ok(Exit::Ok)
}
