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
/// The text in one request, and so in one row. A node refuses a message above its limit as a whole,
/// without naming a row.
const TEXT_BYTES_MAX: usize = 2 << 20;

/// A row's number and its job.
pub(super) type Numbered = (u64, Prepared);

/// A row that is ready to be sent.
pub(super) struct Prepared {
    pub(super) request: JobRequest,
    /// The size of its text.
    pub(super) bytes: usize,
    /// The paths of its images; empty for the default.
    pub(super) files: Vec<PathBuf>,
}

/// Submits a batch, in as many requests as its size needs.
pub(super) async fn send(
    context: &Context,
    client: &Client,
    batch: &[Numbered],
    tally: &mut Tally,
) -> Result<(), Failure> {
    let mut rest = batch;
    while !rest.is_empty() {
        let (part, later) = rest.split_at(fitting(rest.iter().map(|(_, row)| row.bytes)));
        send_part(context, client, part, tally).await?;
        rest = later;
    }
    Ok(())
}

/// Counts the first rows, of these sizes, that fit into one request. An oversized row stands alone.
fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let mut total = 0;
    let rows = sizes.take_while(|bytes| {
        total += bytes;
        total <= TEXT_BYTES_MAX
    });
    rows.count().max(1)
}

/// Submits some rows. Rows that reach a limit of the queue or the API key are retried until none is
/// accepted within the timeout. A limit that outlasts the timeout ends the batch at once.
async fn send_part(
    context: &Context,
    client: &Client,
    batch: &[Numbered],
    tally: &mut Tally,
) -> Result<(), Failure> {
    let patience = context.connection.timeout.unwrap_or(PATIENCE_CHANGE);
    let (mut moved, mut unknown) = (Instant::now(), None);
    let mut unreported: Outcomes = batch.iter().filter_map(|row| refuse(row, tally)).collect();
    let mut waiting: Vec<_> = batch.iter().filter(|row| !unreported.contains_key(&row.0)).collect();
    let failure = loop {
        if waiting.is_empty() {
            return report(context, unreported, tally);
        }
        let wanted: Vec<JobRequest> =
            waiting.iter().map(|(_, wanted)| wanted.request.clone()).collect();
        let outcomes = match (client.submit_requests(&wanted).await, unknown.take()) {
            (Ok(outcomes), _) => outcomes,
            (Err(error), unknown) => {
                doubt(&mut unreported, &error);
                break Failure::from(unknown.unwrap_or(error));
            }
        };
        let before = waiting.len();
        let full = record(outcomes, &mut waiting, &mut unreported);
        if waiting.len() < before {
            moved = Instant::now();
        }
        // Ids are printed in the order of their lines.
        let Some((first, message)) = full else { return report(context, unreported, tally) };
        let behind = unreported.split_off(&first);
        report(context, std::mem::replace(&mut unreported, behind), tally)?;
        let ahead = accepted(&unreported);
        let is_partial = tally.accepted > 0 || !ahead.is_empty();
        let exit = if is_partial { Exit::Partial } else { Exit::Unavailable };
        if moved.elapsed() >= patience {
            break Failure::new(exit, message);
        }
        context.say_on_interrupt(resume_hint(tally, &ahead));
        // A refusal in a batch does not say how long to wait, but that of a single job does.
        let (_, row) = waiting[0];
        match client.submit_once(&row.request).await {
            Ok(accepted) => {
                unreported.insert(first, (row, BatchOutcome::Accepted(accepted)));
                waiting.remove(0);
                moved = Instant::now();
            }
            Err(Error::Full { message, retry_after: Some(after) }) if after > FULL_PAUSE => {
                if moved.elapsed() + after > patience {
                    break outlasted(Failure::new(exit, message), first, after, tally);
                }
                context.line.remark(&format!("waiting {} s: {message}", after.as_secs()));
                sleep(after).await;
            }
            Err(error @ Error::UnknownOutcome { .. }) => unknown = Some(error),
            Err(_) => sleep(FULL_PAUSE).await,
        }
    };
    // Later rows of other tenants may be accepted. Resuming before them would duplicate them.
    let last = accepted(&unreported).pop();
    unreported.retain(|line, _| Some(*line) <= last);
    report(context, unreported, tally)?;
    Err(tally.so_far(failure))
}

/// Rejects a row that is too large to send, or has no prompt.
fn refuse<'a>(
    (number, row): &'a Numbered,
    tally: &Tally,
) -> Option<(u64, (&'a Prepared, BatchOutcome))> {
    let (bytes, format) = (row.bytes, tally.layout.format);
    let message = if bytes > TEXT_BYTES_MAX {
        format!(
            "expected at most {TEXT_BYTES_MAX} bytes of text, got {bytes} (read as {format}); \
             shorten it, or look for a missing line end or quotation mark"
        )
    } else if row.request.get_prompt().trim().is_empty() {
        format!("expected a prompt, but the field is empty (read as {format})")
    } else {
        return None;
    };
    let (job, kind) = (row.request.get_job_id(), RefusalKind::Invalid);
    Some((*number, (row, BatchOutcome::Refused(BatchRefusal { job, kind, message }))))
}

/// Records the outcomes of the waiting rows, and leaves only those that reached a limit waiting.
/// Returns the number and the message of the first of them.
fn record<'a>(
    outcomes: Vec<BatchOutcome>,
    waiting: &mut Vec<&'a Numbered>,
    unreported: &mut Outcomes<'a>,
) -> Option<(u64, String)> {
    let mut full = None;
    for (line, outcome) in std::mem::take(waiting).into_iter().zip(outcomes) {
        if let BatchOutcome::Refused(refusal) = &outcome
            && refusal.kind == RefusalKind::Full
        {
            full.get_or_insert_with(|| (line.0, refusal.message.clone()));
            waiting.push(line);
        }
        unreported.insert(line.0, (&line.1, outcome));
    }
    full
}

fn resume_hint(tally: &Tally, ahead: &[u64]) -> String {
    match ahead {
        [] => tally.resume_hint(),
        _ => format!("{}; but omit lines {ahead:?}, which were accepted", tally.resume_hint()),
    }
}

/// Explains a limit that lasts beyond the timeout; `first` is the first row that it refused.
fn outlasted(failure: Failure, first: u64, after: Duration, tally: &Tally) -> Failure {
    let (unit, seconds) = (tally.layout.format.unit(), after.as_secs());
    let why = format!("not submitted: {unit} {first}, and every later {unit} without a job id");
    failure.why([why]).hint(format!("try again in {seconds} s, or use a --timeout that is longer"))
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
    fn a_request_ends_before_the_row_that_makes_it_too_large() {
        let half = TEXT_BYTES_MAX / 2;
        assert_eq!(fitting([half, half, 1].into_iter()), 2);
        assert_eq!(fitting([1, TEXT_BYTES_MAX + 1, 1].into_iter()), 1);
        assert_eq!(fitting([TEXT_BYTES_MAX + 1, 1].into_iter()), 1);
    }

    #[test]
    fn a_line_without_room_is_in_doubt_once_a_repeat_had_no_answer() {
        use RefusalKind::{Full, Invalid, Unknown};
        let wanted = Prepared { request: JobRequest::new("a cat"), bytes: 5, files: Vec::new() };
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
