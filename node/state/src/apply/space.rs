//! Reserves the space for a result.

use super::repeat_or_over;
use crate::job::JobId;
use crate::lease::FencingToken;
use crate::mutants::FeatureBug;
use crate::reply::{Refusal, Reply};
use crate::space::SpaceClaim;
use crate::state::State;

impl State {
    pub(super) fn claim_space(
        &mut self,
        id: JobId,
        token: FencingToken,
        claim: SpaceClaim,
    ) -> Result<Reply, Refusal> {
        let job = self.job_of_token(id, token)?;
        if job.submit.is_transient() {
            let text = "job: expected one with a result, got a request to a served model";
            return Err(Refusal::Invalid(text.to_owned()));
        }
        if job.lease().is_none() {
            return repeat_or_over(job, false);
        }

        let reserves = matches!(claim, SpaceClaim::Reserve(_));
        let more = claim.bytes().saturating_sub(self.reserved_bytes(id));
        // A repeat holds unless the nodes have since reported less than is reserved.
        let free = self.free_space();
        let fits = match more {
            0 => free.space.free_bytes != Some(0),
            _ => free.fits(&job.submit.tenant, more),
        };
        if reserves && !fits && !FeatureBug::ReservationUnchecked.is_on() {
            return Err(Refusal::NoSpace);
        }

        let setbacks = self.setbacks_mut(id).expect("the job is durable, and the level has them");
        setbacks.result_bytes = claim.bytes();
        setbacks.reserved_by = reserves.then_some(token);
        Ok(Reply::Done)
    }
}
