//! Reads the cluster id of each endpoint, which the library's `Status` lacks.

use atelier_client::{Answer, Survey};
use atelier_proto::client::v1::{StatusRequest, atelier_client::AtelierClient};
use futures_util::future::join_all;

use super::context::{Context, PATIENCE_ASK};

/// Returns the addresses that have responded, with their ids; none if there is nothing to compare.
pub(crate) async fn read(context: &Context, survey: &Survey) -> Vec<(String, u64)> {
    if survey.statuses().count() < 2 {
        return Vec::new();
    }

    let read_one = async |answer: &Answer| {
        let client = context.client_of(&answer.address, PATIENCE_ASK).ok()?;
        let send = |line, request| async move { AtelierClient::new(line).status(request).await };
        let status = client.read_wire(StatusRequest {}, send).await.ok()?;
        Some((answer.address.clone(), status.cluster_id))
    };
    let responding = survey.answers.iter().filter(|answer| answer.status.is_ok());
    join_all(responding.map(read_one)).await.into_iter().flatten().collect()
}
