//! Warns of the engines that compute on the CPU beside a GPU, or whose self-test suggests wrong images.

use std::time::Duration;

use atelier_client::{Answer, Client, Survey};
use atelier_health::{cpu_fallback, self_test};
use atelier_proto::client::v1::{ListMembersRequest, atelier_client::AtelierClient};
use tokio::time::timeout;

use crate::cli::connection::context::{Context, PATIENCE_ASK};
use crate::cli::connection::reader::furthest;
use crate::cli::output::text::note;

/// How long the warnings may delay a command.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// As the library allows.
const REPLY_BYTES_MAX: usize = 32 << 20;

/// Returns the warnings about a surveyed cluster. Without a leader, nobody has the reports.
pub(crate) async fn details(context: &Context, survey: &Survey) -> Option<Vec<String>> {
    let leader = survey.leader()?;

    // Another node asks the leader in turn, and one of an older version drops the reports.
    let is_leader = |answer: &&Answer| answer.status.as_ref().is_ok_and(|it| it.node == leader);
    let address = match survey.answers.iter().find(is_leader) {
        Some(answer) => answer.address.as_str(),
        None => furthest(survey)?.0,
    };
    warnings(&context.client_of(address, PATIENCE_ASK).ok()?).await
}

/// Prints the warnings, if the members can be read.
pub(crate) async fn print(client: &Client) {
    for warning in warnings(client).await.unwrap_or_default() {
        note(&format!("warning: {warning}"));
    }
}

/// Returns one warning for each cause; `None` if the members cannot be read.
async fn warnings(client: &Client) -> Option<Vec<String>> {
    let read = client.read_wire(ListMembersRequest {}, |line, request| async move {
        let mut rpc = AtelierClient::new(line).max_decoding_message_size(REPLY_BYTES_MAX);
        rpc.list_members(request).await
    });
    let members = timeout(READ_TIMEOUT, read).await.ok()?.ok()?.members;

    let mut findings = cpu_fallback::of_members(&members);
    findings.extend(self_test::of_members(&members));
    Some(findings.iter().map(|finding| format!("{}; {}", finding.found, finding.fix)).collect())
}
