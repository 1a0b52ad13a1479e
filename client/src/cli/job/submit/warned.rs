//! Shows the warnings of a batch whose images are not downloaded, and which thus has no index.

use atelier_client::{BatchOutcome, Client};
use futures_util::{StreamExt, stream};

use super::file::Notes;
use super::tally::Answered;
use crate::cli::job::options::INPUT_IGNORED;
use crate::cli::job::warnings;
use crate::cli::output::text::note;
use crate::cli::output::wording::count;

/// Jobs that are read at a time.
const CONCURRENT_MAX: usize = 64;

pub(super) struct Warned {
    unit: &'static str,
    notes: Notes,
    jobs: u64,
}

impl Warned {
    pub(super) fn new(unit: &'static str) -> Self {
        Self { unit, notes: Notes::default(), jobs: 0 }
    }

    /// Reads the accepted jobs, and prints each distinct warning once.
    pub(super) async fn show(&mut self, client: &Client, rows: &[Answered]) {
        let accepted = rows.iter().filter_map(|row| match row.outcome {
            BatchOutcome::Accepted(accepted) => Some((row.number, accepted.job)),
            BatchOutcome::Refused(_) => None,
        });
        let read = async |(number, job)| (number, warnings::read(client, job).await);
        let mut jobs = stream::iter(accepted).map(read).buffered(CONCURRENT_MAX);
        while let Some((number, job)) = jobs.next().await {
            let job = match job {
                Ok(job) => job,
                // The other reads would most likely wait for the same timeout.
                Err(why) => {
                    let message = format!("{why}; later jobs may have warnings too");
                    return self.notes.warn(self.unit, number, &message);
                }
            };
            self.jobs += u64::from(!job.warnings().is_empty());
            // The reader of the file has printed its own.
            for warning in job.warnings().iter().filter(|warning| warning.code != INPUT_IGNORED) {
                self.notes.warn(self.unit, number, &warning.to_string());
            }
        }
    }

    pub(super) fn finish(&self) {
        if self.jobs > 0 {
            note(&format!(
                "{} warnings; see: atelier job show ID",
                count(self.jobs, "job has", "jobs have")
            ));
        }
    }
}
