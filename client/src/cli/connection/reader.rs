//! Chooses between a leader-confirmed read and a stale read.

use std::time::Duration;

use atelier_client::{Client, Status, Survey};

use super::args::StaleArgs;
use super::context::{Context, PATIENCE_ASK};
use super::explain;
use crate::cli::failure::Failure;
use crate::cli::output::json::stale::StaleView;
use crate::cli::output::json::{Body, Document};
use crate::cli::output::text::note;

/// A client to read with, and whose word it takes where no leader confirms it.
pub(crate) struct Reader {
    pub(crate) client: Client,
    stale: Option<StaleView>,
}

impl Reader {
    /// Without `--stale` a leader must answer the peer that is asked; with it the one that has come furthest will do.
    pub(crate) async fn new(context: &Context, stale: StaleArgs) -> Result<Self, Failure> {
        Self::within(context, stale, PATIENCE_ASK).await
    }

    /// As [`Reader::new`], with another default timeout.
    pub(crate) async fn within(
        context: &Context,
        stale: StaleArgs,
        default: Duration,
    ) -> Result<Self, Failure> {
        if !stale.stale {
            return Ok(Self { client: context.client(default)?, stale: None });
        }
        Self::unconfirmed_within(context, default).await
    }

    /// Takes the word of the peer that has come furthest, whether or not a leader confirms it.
    pub(crate) async fn unconfirmed(context: &Context) -> Result<Self, Failure> {
        Self::unconfirmed_within(context, PATIENCE_ASK).await
    }

    async fn unconfirmed_within(context: &Context, default: Duration) -> Result<Self, Failure> {
        let client = context.any_client(PATIENCE_ASK)?;
        let survey = client.survey().await;
        let Some((address, status)) = furthest(&survey) else {
            // Without the status any node will do; the read itself may still be allowed.
            if explain::denied(&survey).is_some() {
                return Ok(Self { client, stale: None });
            }
            return Err(explain::no_response(context, &survey).await);
        };
        let client = context.client_of(address, default)?;
        Ok(Self { client, stale: Some(StaleView::new(status, address)) })
    }

    /// Prints the answer as a document.
    pub(crate) fn document(&self, context: &Context, body: Body) -> Result<(), Failure> {
        context.output.document(&Document::stale(body, self.stale.clone()))
    }

    /// Says whose word the answer is, after it was printed.
    pub(crate) fn told(&self) {
        if let Some(stale) = &self.stale {
            note(&stale.words());
        }
    }
}

/// Of the peers that answer the one that has applied most, and its address; the first one of equals. Another one may
/// have lost its disk, and would tell of an empty cluster.
pub(crate) fn furthest(survey: &Survey) -> Option<(&str, &Status)> {
    let answered =
        survey.answers.iter().filter_map(|one| Some((&*one.address, one.status.as_ref().ok()?)));
    // The last of equals wins, so the walk goes backwards.
    answered.rev().max_by_key(|(_, status)| status.applied_index)
}
