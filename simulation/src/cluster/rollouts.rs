//! The operator's requests to the `Models` service.
//!
//! They use the generated gRPC client, because the client library reads files on other threads.

use super::clients::Reach;
use super::files::blob_of;
use super::plan::{Act, ActKind};
use super::versions;
use atelier_client::Line;
use atelier_proto::client::v1 as wire;
use atelier_proto::client::v1::models_client::ModelsClient;
use atelier_proto::pieces;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// The timeout of one attempt.
const ATTEMPT: Duration = Duration::from_secs(4);
/// The time between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Sends an act to one node after another, until one accepts or refuses it. Returns whether it was
/// accepted.
pub(super) async fn perform(reach: &impl Reach, peers: u64, act: &Act) -> bool {
    // Read once, so that a retried rollback does not revert the revert that it started.
    let mut rollout = None;
    let mut peer = act.at_ms % peers;
    loop {
        peer = 1 + peer % peers;
        let line = reach.line("operator", &reach.address(peer)).expect("the address is valid");
        match timeout(ATTEMPT, attempt(ModelsClient::new(line), act, &mut rollout)).await {
            Ok(Ok(())) => return true,
            Ok(Err(status)) if is_refusal(&status) => return false,
            Ok(Err(_)) | Err(_) => sleep(PAUSE).await,
        }
    }
}

fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::NotFound | Code::AlreadyExists)
}

async fn attempt(
    mut client: ModelsClient<Line>,
    act: &Act,
    rollout: &mut Option<u64>,
) -> Result<(), Status> {
    let author = Some(wire::Author { who: "operator".to_owned(), ..wire::Author::default() });
    let name = |version: u64| format!("v{version}");
    let reply = match act.kind {
        ActKind::AddModel { version, defect } => {
            let mut files = Vec::new();
            for (path, content) in versions::files(version, defect) {
                let content = Some(upload(&mut client, content).await?);
                files.push(wire::VersionFile { path: path.to_owned(), content });
            }
            let (name, family) =
                (name(version), versions::manifest(version, defect).family().into());
            client
                .add_model(wire::AddModelRequest {
                    name,
                    family,
                    files,
                    author,
                    variant_origin: "guess".to_owned(),
                })
                .await
        }
        ActKind::StartRollout { version, share_percent, soak_s, manual } => {
            let request = wire::StartRolloutRequest {
                name: name(version),
                share_percent: Some(share_percent),
                soak_s: Some(soak_s),
                manual,
                dry_run: false,
                request_id: 2 * act.at_ms + 1,
                author,
            };
            client.start_rollout(request).await
        }
        ActKind::PromoteRollout => {
            let rollout = number(&mut client, rollout).await?;
            client.promote_rollout(wire::PromoteRolloutRequest { rollout, author }).await
        }
        ActKind::RollBack => {
            let (rollout, request_id) = (number(&mut client, rollout).await?, 2 * act.at_ms + 2);
            client.roll_back(wire::RollBackRequest { rollout, request_id, author }).await
        }
        other => unreachable!("{} is not about models", other.name()),
    };
    reply.map(drop)
}

/// Uploads a file of one piece to a node.
pub(super) async fn upload(
    client: &mut ModelsClient<Line>,
    data: Bytes,
) -> Result<wire::Blob, Status> {
    let (digest, bytes) = (blob_of(&data).digest.to_string(), data.len() as u64);
    let outline = pieces::hash(bytes, 0, &data).expect("the file is one piece").to_vec().into();
    let blob = wire::Blob { digest: digest.clone(), bytes };
    let files = vec![wire::UploadFile { content: Some(blob.clone()), outline }];
    client.begin_upload(wire::BeginUploadRequest { files }).await?;
    client.put_piece(wire::PutPieceRequest { digest, piece: 0, data }).await?;
    Ok(blob)
}

/// Returns the number of the current or last rollout, and remembers it.
async fn number(client: &mut ModelsClient<Line>, known: &mut Option<u64>) -> Result<u64, Status> {
    if known.is_none() {
        let models = client.get_models(wire::GetModelsRequest {}).await?.into_inner();
        *known = models.rollout.map(|rollout| rollout.number);
    }
    known.ok_or_else(|| Status::not_found("there is no rollout"))
}
