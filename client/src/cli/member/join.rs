//! Builds the `atelierd start` command for a new member.

use std::net::SocketAddr;

use atelier_client::{Client, Member, NodeId};

use crate::cli::address::split;
use crate::cli::connection::context::Context;

/// How a newcomer's process finds its cluster.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WayIn {
    /// By the cluster's name, where that is known.
    Name(Option<String>),
    /// By asking this member. A cluster that was recovered or restored goes on under a lineage, which
    /// no configuration names.
    Member(String),
}

impl Default for WayIn {
    fn default() -> Self {
        Self::Name(None)
    }
}

impl WayIn {
    /// `cluster` is the name with its lineage, which follows an `@`.
    fn of(cluster: &str, members: &[Member]) -> Self {
        let leader = members.iter().find(|member| member.leader);
        match (cluster.split_once('@'), leader) {
            (Some(_), Some(leader)) => Self::Member(leader.address.clone()),
            (Some((name, _)), None) => Self::Name(Some(name.to_owned())),
            (None, _) => Self::Name((!cluster.is_empty()).then(|| cluster.to_owned())),
        }
    }
}

pub(super) async fn way_in(client: &Client) -> WayIn {
    let status = client.status().await.ok();
    status.map_or_else(WayIn::default, |status| WayIn::of(&status.cluster, &status.members))
}

/// The words with a command that starts a process; to one that speaks plain peers with certificates would not listen.
pub(super) fn started(context: &Context, node: NodeId, address: &str, way: &WayIn) -> String {
    let told = how_to_start(node, address, way);
    match context.connection.tls.are_none() {
        true => told,
        false => format!(
            "{told}\nand add --config FILE with the same [tls] section as the running nodes\nor, \
             with bundles: atelier deploy bundle {address} | ssh root@HOST atelier deploy install"
        ),
    }
}

fn how_to_start(node: NodeId, address: &str, way: &WayIn) -> String {
    let command = start_command(node, address, way);
    let what = match way {
        WayIn::Name(Some(_)) => "",
        WayIn::Name(None) => {
            "\nNAME must be the cluster's name: the key `cluster` in the configuration of the \
             running nodes"
        }
        WayIn::Member(_) => {
            "\nTOKEN is the key `cluster_token` in the configuration of the running nodes"
        }
    };
    format!("start its process:\n  {command}{what}")
}

/// The command line of the peer that is to serve at the address.
fn start_command(node: NodeId, address: &str, way: &WayIn) -> String {
    let (host, port) = split(address).unwrap_or(("HOST", 7861));
    // HTTP goes below gRPC, as in the daemon's defaults.
    let http = if port > 1 { port - 1 } else { port + 1 };
    let listen = if format!("{host}:{port}").parse::<SocketAddr>().is_ok() {
        format!("--grpc {host}:{port} --http {host}:{http}")
    } else {
        // A name can be dialled and not listened on.
        format!("--grpc '[::]:{port}' --http '[::]:{http}' --advertise {address}")
    };
    let join = match way {
        WayIn::Name(name) => {
            format!("--join --node {node} --cluster {}", name.as_deref().unwrap_or("NAME"))
        }
        WayIn::Member(member) => format!("--join {member} --token TOKEN"),
    };
    format!("atelierd start {join} {listen} --data DIR --model DIR")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::member;

    #[test]
    fn a_new_member_listens_where_it_is_dialled() {
        assert_eq!(
            start_command(4, "http://[::1]:7891", &WayIn::default()),
            "atelierd start --join --node 4 --cluster NAME --grpc [::1]:7891 --http [::1]:7890 \
             --data DIR --model DIR"
        );
        assert_eq!(
            start_command(4, "http://peer-4:7891", &WayIn::Name(Some("studio".into()))),
            "atelierd start --join --node 4 --cluster studio --grpc '[::]:7891' --http \
             '[::]:7890' --advertise http://peer-4:7891 --data DIR --model DIR"
        );
    }

    #[test]
    fn after_a_recovery_a_new_member_asks_another_one_where_it_belongs() {
        let change = ["http://peer-2:7861", "http://peer-3:7861"].map(|address| Member {
            address: address.to_owned(),
            leader: address.contains("peer-3"),
            ..member(2, "")
        });
        assert_eq!(WayIn::of("studio", &change), WayIn::Name(Some("studio".to_owned())));
        let way = WayIn::of("studio@1-9f3a01c2", &change);
        let told = how_to_start(4, "http://[::1]:7891", &way);
        assert!(told.contains("atelierd start --join http://peer-3:7861 --token TOKEN --grpc"));
        assert!(told.contains("`cluster_token`"), "{told}");
    }
}
