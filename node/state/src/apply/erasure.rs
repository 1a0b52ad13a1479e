//! Applies the steps of an erasure.

use crate::erasure::{ERASURES_MAX, ErasureStep, FILES_MAX, STEP_FILES_MAX, Scope};
use crate::file_names::NamedFile;
use crate::job::Digest;
use crate::reply::{LogIndex, Refusal};
use crate::state::State;
use crate::trail::{Author, TrailRecord};
use std::sync::Arc;

impl State {
    pub(super) fn erase(
        &mut self,
        index: LogIndex,
        scope: &Scope,
        step: &ErasureStep,
    ) -> Result<(), Refusal> {
        let changed = self.cluster.erasures.get(scope).map(|it| it.changed);
        match step {
            ErasureStep::Begin(generation, author) => {
                self.begin_erasure(index, scope, *generation, author)?;
            }
            ErasureStep::AddFiles(files) if changed.is_some() => {
                self.add_erased_files(index, scope, files);
            }
            ErasureStep::DropNames(files) if changed.is_some() => {
                let begun = self.cluster.erasures[scope].begun;
                if self.erase_names(&scope.tenant, files, begun) {
                    let erasure = &mut Arc::make_mut(&mut self.cluster).erasures[scope];
                    erasure.changed = index;
                    erasure.cleared.clear();
                }
            }
            ErasureStep::Cleared(node, seen) if changed == Some(*seen) => {
                Arc::make_mut(&mut self.cluster).erasures[scope].cleared.insert(*node);
            }
            ErasureStep::Finish(seen) if changed == Some(*seen) => {
                Arc::make_mut(&mut self.cluster).erasures.remove(scope);
            }
            // It is about an erasure that has ended or changed.
            _ => {}
        }
        Ok(())
    }

    fn begin_erasure(
        &mut self,
        index: LogIndex,
        scope: &Scope,
        generation: u64,
        author: &Author,
    ) -> Result<(), Refusal> {
        let erasures = &self.cluster.erasures;
        if erasures.len() >= ERASURES_MAX && !erasures.contains_key(scope) {
            return Err(Refusal::Invalid(format!(
                "{ERASURES_MAX} erasures are in progress, which is the limit; `atelier doctor` \
                 names the members that they wait for"
            )));
        }

        let erasure = Arc::make_mut(&mut self.cluster).erasures.entry(scope.clone()).or_default();
        (erasure.begun, erasure.changed) = (index, index);
        (erasure.begun_ms, erasure.generation) = (author.at_ms, generation);
        erasure.cleared.clear();

        if scope.job.is_none() {
            let names = self.take_names(&scope.tenant);
            let files = Vec::from_iter(names.values().filter_map(NamedFile::digest));
            self.add_erased_files(index, scope, &files);
        }
        self.note_act(TrailRecord { index, act: format!("erase {scope}"), author: author.clone() });
        Ok(())
    }

    fn add_erased_files(&mut self, index: LogIndex, scope: &Scope, files: &[Digest]) {
        let records_facts = self.records_facts();
        let erasures = &mut Arc::make_mut(&mut self.cluster).erasures;
        let listed: usize = erasures.values().map(|it| it.files.len()).sum();
        let erasure = &mut erasures[scope];
        // The list locates a job's index objects, so other erasures must not use up its capacity.
        let has_reserve =
            scope.job.is_some() && erasure.files.len() < STEP_FILES_MAX && records_facts;
        let capacity = if has_reserve { files.len() } else { FILES_MAX.saturating_sub(listed) };

        for file in files.iter().take(capacity) {
            if erasure.files.insert(*file).is_none() {
                erasure.changed = index;
                erasure.cleared.clear();
            }
        }
    }
}
