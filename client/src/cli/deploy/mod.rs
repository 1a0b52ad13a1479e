//! `atelier deploy`: prints the configuration of a load balancer from the cluster's membership.

pub(crate) mod args;
mod backend;
mod gdnsd;
mod keepalived;
mod proxy;
#[cfg(test)]
mod tests;

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};
use args::DeployCommand;

pub(crate) async fn run(context: &Context, command: DeployCommand) -> Result<Exit, Failure> {
    let client = context.client(PATIENCE_ASK)?;
    let members = client.members().await?;
    let primary =
        if backend::has_regions(&members) { client.regions().await?.primary } else { None };
    let backends = backend::of(&members, primary.as_deref())?;
    // A node uses TLS on both of its ports or on neither.
    let tls = context.connection.tls.absolute()?;
    let ca = tls.ca();
    let text = match command {
        DeployCommand::Nginx(args) => proxy::nginx(&backends, args.listen, ca.is_some())?,
        DeployCommand::Haproxy(args) => proxy::haproxy(&backends, args.listen, ca)?,
        DeployCommand::Keepalived(args) => {
            keepalived::render(&backends, &args, ca.is_some()).await?
        }
        DeployCommand::Gdnsd { listen } => gdnsd::render(&backends, listen, ca.is_some()).await?,
    };
    backend::warn_if_unreachable(&backends).await;
    context.output.bytes(text.as_bytes())?;
    Ok(Exit::Ok)
}
