//! Submits one batch, and reports its outcomes in the order of the file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use atelier_client::{BatchOutcome, BatchRefusal, Client, Error, JobRequest, RefusalKind};
use tokio::time::{Instant, sleep};

use super::tally::Tally;
use crate::cli::connection::context::{Context, PATIENCE_CHANGE};
use crate::cli::failure::{Exit, Failure};

/// The pause before a row that found the queue full is submitted again.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// A row's number and its job.
pub(super) type Numbered = (u64, Prepared);

/// A row that is ready to be sent.
pub(super) struct Prepared {
    pub(super) request: JobRequest,
    /// The paths of its images; empty for the default.
    pub(super) files: Vec<PathBuf>,
}

/// Submits a batch. Rows that find the queue full are retried until none is accepted within the
/// timeout.
pub(super) async fn send(
    context: &Context,
    client: &Client,
    batch: &[Numbered],
    tally: &mut Tally,
) -> Result<(), Failure> {
    let patience = context.connection.timeout.unwrap_or(PATIENCE_CHANGE);
    let (mut unreported, mut moved) = (Outcomes::new(), Instant::now());
    let (empty, mut waiting): (Vec<&Numbered>, Vec<_>) =
        batch.iter().partition(|(_, wanted)| wanted.request.get_prompt().trim().is_empty());
    for (number, wanted) in empty {
        let format = tally.layout.format;
        let message = format!("expected a prompt, but the field is empty (read as {format})");
        let refusal =
            BatchRefusal { job: wanted.request.get_job_id(), kind: RefusalKind::Invalid, message };
        unreported.insert(*number, (wanted, BatchOutcome::Refused(refusal)));
    }
    if waiting.is_empty() {
        return report(context, unreported, tally);
    }
    let failure = loop {
        let wanted: Vec<JobRequest> =
            waiting.iter().map(|(_, wanted)| wanted.request.clone()).collect();
        let outcomes = match client.submit_requests(&wanted).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                doubt(&mut unreported, &error);
                break Failure::from(error);
            }
        };
        let mut full = None;
        for (line, outcome) in std::mem::take(&mut waiting).into_iter().zip(outcomes) {
            match &outcome {
                BatchOutcome::Refused(refusal) if refusal.kind == RefusalKind::Full => {
                    full.get_or_insert_with(|| (line.0, refusal.message.clone()));
                    waiting.push(line);
                }
                _ => moved = Instant::now(),
            }
            unreported.insert(line.0, (&line.1, outcome));
        }
        // Ids are printed in the order of their lines.
        let Some((first, message)) = full else { return report(context, unreported, tally) };
        let behind = unreported.split_off(&first);
        report(context, std::mem::replace(&mut unreported, behind), tally)?;
        let ahead = accepted(&unreported);
        if moved.elapsed() >= patience {
            let is_partial = tally.accepted > 0 || !ahead.is_empty();
            break Failure::new(
                if is_partial { Exit::Partial } else { Exit::Unavailable },
                message,
            );
        }
        context.say_on_interrupt(match ahead.is_empty() {
            true => tally.resume_hint(),
            false => {
                format!("{}; but omit lines {ahead:?}, which were accepted", tally.resume_hint())
            }
        });
        sleep(FULL_PAUSE).await;
    };
    // Later rows of other tenants may be accepted. Resuming before them would duplicate them.
    let last = accepted(&unreported).pop();
    unreported.retain(|line, _| Some(*line) <= last);
    report(context, unreported, tally)?;
    Err(tally.so_far(failure))
}

/// Outcomes by row number.
type Outcomes<'a> = BTreeMap<u64, (&'a Prepared, BatchOutcome)>;

/// Rows that found the queue full may have been accepted by a retry that got no response.
fn doubt(lines: &mut Outcomes, error: &Error) {
    for (_, outcome) in lines.values_mut() {
        if let (BatchOutcome::Refused(refusal), Error::UnknownChange { .. }) = (outcome, error)
            && refusal.kind == RefusalKind::Full
        {
            (refusal.kind, refusal.message) = (RefusalKind::Unknown, error.to_string());
        }
    }
}

fn accepted(lines: &Outcomes) -> Vec<u64> {
    let accepted =
        lines.iter().filter(|(_, (_, outcome))| matches!(outcome, BatchOutcome::Accepted(_)));
    accepted.map(|(line, _)| *line).collect()
}

fn report(context: &Context, rows: Outcomes, tally: &mut Tally) -> Result<(), Failure> {
    rows.into_iter()
        .try_for_each(|(number, (wanted, outcome))| tally.report(context, number, wanted, outcome))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_without_room_is_in_doubt_once_a_repeat_had_no_answer() {
        use RefusalKind::{Full, Invalid, Unknown};
        let wanted = Prepared { request: JobRequest::new("a cat"), files: Vec::new() };
        let refused = Error::Invalid { message: String::new() };
        let unknown = Error::UnknownChange { change: "submit the batch", tried: Vec::new() };
        for (kind, error, told) in
            [(Full, &unknown, Unknown), (Full, &refused, Full), (Invalid, &unknown, Invalid)]
        {
            let refusal =
                BatchRefusal { job: wanted.request.get_job_id(), kind, message: String::new() };
            let mut lines = Outcomes::from([(1, (&wanted, BatchOutcome::Refused(refusal)))]);
            doubt(&mut lines, error);
            assert!(
                matches!(&lines[&1].1, BatchOutcome::Refused(it) if it.kind == told),
                "{kind:?}"
            );
        }
    }
}
