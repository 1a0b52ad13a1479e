//! Watches a service that was just started, and reports whether the cluster has taken it.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use atelier_proto::client::v1::{MemberRole, StatusReply};
use tokio::time::{Instant, sleep};

use super::bundle::Bundle;
use super::manager::{Managed, Process};
use super::node_client::NodeClient;
use super::node_config::NodeConfig;
use crate::cli::connection::context::Context;
use crate::cli::failure::{Exit, Failure};
use crate::cli::output::text::note;

/// For a node to join a running cluster, catch up and take its place.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);
/// For a refusal to show, if the cluster may not be running yet.
const REFUSAL_WAIT: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(300);

#[derive(Debug, PartialEq, Eq)]
enum Standing {
    Taken(String),
    Pending(String),
    Refused,
}

/// Notices when a service's process has ended, also if its manager has started another.
struct ExitWatch<'a> {
    service: &'a Managed,
    pid: Option<u32>,
}

/// Waits for the cluster's verdict on a node. Unless it `must_join`, no verdict is no failure: the
/// other nodes may not be installed yet.
pub(super) async fn of_node(
    context: &Context,
    service: &Managed,
    bundle: &Bundle,
    must_join: bool,
) -> Result<Exit, Failure> {
    let config = bundle.settings();
    let client = NodeClient::new(&local_address(&config), bundle)?;
    let limit =
        if must_join { context.connection.timeout.unwrap_or(JOIN_TIMEOUT) } else { REFUSAL_WAIT };
    note(&format!("waiting up to {} s for the cluster to take this node", limit.as_secs()));

    let (deadline, mut watch) = (Instant::now() + limit, ExitWatch { service, pid: None });
    let pending = loop {
        watch.check()?;
        let status = client.status().await;
        match status.map_or(Standing::Pending("it has not joined yet".to_owned()), |it| {
            judge(&it, config.address(), bundle.replaces)
        }) {
            Standing::Taken(place) => {
                note(&place);
                return Ok(Exit::Ok);
            }
            Standing::Refused => {
                return Err(failure(service, Exit::Conflict, "the cluster has refused this node"));
            }
            Standing::Pending(why) if Instant::now() >= deadline => break why,
            Standing::Pending(_) => sleep(POLL).await,
        }
    };

    if must_join {
        let what = format!("the cluster has not taken this node: {pending}");
        return Err(failure(service, Exit::Timeout, &what)
            .hint("the node keeps trying; check with `atelier doctor`"));
    }
    note(&format!(
        "the node runs, but {pending}; install the other nodes, then run `atelier doctor`"
    ));
    Ok(Exit::Ok)
}

/// A worker that is refused exits within seconds.
pub(super) async fn of_worker(service: &Managed) -> Result<Exit, Failure> {
    let (deadline, mut watch) = (Instant::now() + REFUSAL_WAIT, ExitWatch { service, pid: None });
    while Instant::now() < deadline {
        sleep(POLL).await;
        watch.check()?;
    }
    note(&format!(
        "the worker runs; if `atelier worker list` does not show it, see: {}",
        service.log_command()
    ));
    Ok(Exit::Ok)
}

impl ExitWatch<'_> {
    fn check(&mut self) -> Result<(), Failure> {
        let has_exited = match self.service.process() {
            Process::Starting => self.pid.is_some(),
            Process::Running { pid } => *self.pid.get_or_insert(pid) != pid,
            Process::Exited => true,
        };
        if has_exited {
            Err(failure(self.service, Exit::Failed, "the service has exited"))
        } else {
            Ok(())
        }
    }
}

fn failure(service: &Managed, exit: Exit, what: &str) -> Failure {
    Failure::new(exit, what)
        .why(service.log_tail())
        .hint(format!("for its log: {}", service.log_command()))
}

fn local_address(config: &NodeConfig) -> String {
    let mut grpc = config.grpc().unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 7861)));
    if grpc.ip().is_unspecified() {
        grpc.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("http://{grpc}")
}

fn judge(status: &StatusReply, address: &str, replaces: Option<u64>) -> Standing {
    if status.stopped {
        return Standing::Refused;
    }
    let own = status.members.iter().find(|member| member.node == status.node);
    let Some(own) = own.filter(|own| own.alive && status.leader != 0) else {
        return Standing::Pending("it has no contact with a leader".to_owned());
    };
    if own.address != address {
        return Standing::Pending(format!("the cluster still has it at {}", own.address));
    }

    let is_other_member =
        |node: &u64| *node != own.node && status.members.iter().any(|it| it.node == *node);
    if let Some(node) = replaces.filter(is_other_member) {
        return Standing::Pending(format!(
            "it is member {0}, and has not replaced member {node}; `atelier member replace {node} --by {0}` \
             says why",
            own.node
        ));
    }

    let role = if own.role() == MemberRole::Voter { "a voter" } else { "a learner" };
    Standing::Taken(format!(
        "node {} is {role} of cluster {}, at {}",
        own.node, status.cluster, own.address
    ))
}
