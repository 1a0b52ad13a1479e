//! `atelier deploy`: installs a service, issues a certificate, or configures a load balancer.

pub(crate) mod args;
mod backend;
pub(crate) mod bundle;
pub(crate) mod ca;
mod gdnsd;
mod install;
mod keepalived;
pub(crate) mod new_files;
mod proxy;
#[cfg(test)]
mod tests;

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use crate::cli::member::lookup::permanent;
use crate::cli::output::text::note;
use args::{Balancer, CertificateArgs, DeployCommand};

pub(crate) async fn run(context: &Context, command: DeployCommand) -> Result<Exit, Failure> {
    match command {
        DeployCommand::Balancer(command) => balancer(context, command).await,
        DeployCommand::Certificate(args) => certificate(context, &args),
        DeployCommand::Install(args) => install::run(&args).await,
    }
}

fn certificate(context: &Context, args: &CertificateArgs) -> Result<Exit, Failure> {
    let files = ca::Ca::read(&args.directory)?.issue(&args.name, &args.hosts)?;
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
    let ca = tls.ca();
    if let (Balancer::Nginx { args, .. } | Balancer::Haproxy(args), Some(_)) = (&command, ca) {
        proxy::warn_if_unencrypted(args);
    }
    let text = match command {
        Balancer::Nginx { args, prefix } => proxy::nginx(&backends, &args, ca, prefix.as_deref())?,
        Balancer::Haproxy(args) => proxy::haproxy(&backends, &args, ca)?,
        Balancer::Keepalived(args) => keepalived::render(&backends, &args, ca.is_some()).await?,
        Balancer::Gdnsd { listen } => gdnsd::render(&backends, listen, ca.is_some()).await?,
    };
    backend::warn_if_unreachable(&backends).await;
    context.output.bytes(text.as_bytes())?;
    Ok(Exit::Ok)
}
