//! What only programs written against a release use.

use crate::blame::Cause;
use crate::command::{Command, Fail};
use crate::ending::{Ending, external_failure};
use crate::state::State;

impl Command {
    /// Returns the command of [`Ending::Failed`].
    pub fn end_attempt(fail: Fail, cause: Cause, state: &State) -> Command {
        Ending::Failed(fail, cause).command_in(state)
    }

    /// Returns the command of [`Ending::TooLarge`].
    pub fn too_large(fail: Fail, missing_bytes: u64, state: &State) -> Command {
        Ending::TooLarge(fail, missing_bytes).command_in(state)
    }

    /// Creates the command for a failure that the model did not cause, below feature level 18.
    pub fn fail_external(fail: Fail, state: &State) -> Command {
        let is_on_trial = state.is_on_trial(fail.job);
        external_failure(fail, state.features(), is_on_trial)
    }
}
