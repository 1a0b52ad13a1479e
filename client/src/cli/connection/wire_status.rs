//! Reads the parts of each endpoint's status that the library's `Status` lacks.

use std::collections::BTreeMap;

use atelier_client::{Answer, Survey};
use atelier_proto::client::v1::{
    Finding, StatusReply, StatusRequest, atelier_client::AtelierClient,
};
use futures_util::future::join_all;

use super::context::{Context, PATIENCE_ASK};
use crate::cli::output::text::{named, plain};

/// The addresses that have responded, with their statuses.
pub(crate) struct Statuses(Vec<(String, StatusReply)>);

impl Statuses {
    pub(crate) async fn read(context: &Context, survey: &Survey) -> Statuses {
        let read_one = async |answer: &Answer| {
            let client = context.client_of(&answer.address, PATIENCE_ASK).ok()?;
            let send =
                |line, request| async move { AtelierClient::new(line).status(request).await };
            let status = client.read_wire(StatusRequest {}, send).await.ok()?;
            Some((answer.address.clone(), status))
        };
        let responding = survey.answers.iter().filter(|answer| answer.status.is_ok());
        Statuses(join_all(responding.map(read_one)).await.into_iter().flatten().collect())
    }

    pub(crate) fn cluster_ids(&self) -> Vec<(String, u64)> {
        self.0.iter().map(|(address, status)| (address.clone(), status.cluster_id)).collect()
    }

    /// Returns one line for each reason why engines cannot run jobs.
    pub(crate) fn engine_faults(&self) -> Vec<String> {
        let mut nodes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for (_, status) in self.0.iter().filter(|(_, status)| !status.engine_fault.is_empty()) {
            nodes.entry(&status.engine_fault).or_default().push(status.node);
        }

        let line = |(fault, nodes): (&str, Vec<u64>)| {
            format!("the engine of {} is unfit: {}", named(&nodes), plain(fault))
        };
        nodes.into_iter().map(line).collect()
    }

    /// Returns one line for each check that some node fails.
    pub(crate) fn warnings(self) -> Vec<String> {
        let of_node = |(_, status): (String, StatusReply)| {
            status.findings.into_iter().map(move |finding| (status.node, finding))
        };
        let mut findings: Vec<(u64, Finding)> = self.0.into_iter().flat_map(of_node).collect();
        atelier_health::node::unify_timing(findings.iter_mut().map(|(_, finding)| finding));
        findings.sort_by(|one, other| one.1.check.cmp(&other.1.check));
        findings.dedup_by(|one, other| one.1.check == other.1.check);

        let line = |(node, it): (u64, Finding)| format!("node {node}: {}; {}", it.found, it.fix);
        findings.into_iter().map(line).collect()
    }
}
