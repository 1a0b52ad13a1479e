//! Narrows a list of jobs.

use crate::convert;
use atelier_engine::pool::workflow_of;
use atelier_proto::client::v1 as wire;
use atelier_state::{Job, NodeId};

/// Conditions that all listed jobs meet. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobFilter {
    tenant: Option<String>,
    node: Option<NodeId>,
    /// Texts that the prompt must all contain, in lowercase.
    texts: Vec<String>,
    skips_count: bool,
}

#[cfg(test)]
thread_local! {
    /// Jobs that this thread's filters have looked at.
    pub(crate) static VISITED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl JobFilter {
    /// Selects jobs by tenant, by the node that last ran them, and by a part of the prompt, or of a
    /// workflow's summary, in any case.
    #[must_use]
    pub fn new(tenant: Option<&str>, node: Option<u64>, search: Option<&str>) -> JobFilter {
        let (tenant, texts) =
            (tenant.map(str::to_owned), Vec::from_iter(search.map(str::to_lowercase)));
        JobFilter { tenant, node: node.map(NodeId), texts, skips_count: false }
    }

    /// Also requires each of some words to be a part of the prompt, in any order and case.
    #[must_use]
    pub fn with_words(mut self, words: &[&str]) -> JobFilter {
        self.texts.extend(words.iter().map(|word| word.to_lowercase()));
        self
    }

    /// Lets a list's total be too low, so that the list need not look for matches beyond its page.
    #[must_use]
    pub fn without_count(self) -> JobFilter {
        JobFilter { skips_count: true, ..self }
    }

    pub(crate) fn skips_count(&self) -> bool {
        self.skips_count
    }

    pub(crate) fn tenant(&self) -> Option<&str> {
        self.tenant.as_deref()
    }

    /// Whether the state's indexes cover every condition.
    pub(crate) fn is_indexed(&self) -> bool {
        self.node.is_none() && self.texts.is_empty()
    }

    pub(crate) fn matches(&self, job: &Job) -> bool {
        #[cfg(test)]
        VISITED.set(VISITED.get() + 1);
        let has_text = || match workflow_of(&job.submit.kind, &job.submit.parameters) {
            Some(workflow) => self.is_in(&workflow.summary),
            None => convert::parameters(job).is_some_and(|it| self.is_in(&it.prompt)),
        };
        self.tenant.as_deref().is_none_or(|tenant| *job.submit.tenant == *tenant)
            && self.node.is_none_or(|node| job.last_node == Some(node))
            && (self.texts.is_empty() || has_text())
    }

    /// Applies the search alone, to a job that may no longer be in the state.
    #[must_use]
    pub fn matches_prompt_of(&self, job: &wire::Job) -> bool {
        self.texts.is_empty()
            || match &job.parameters {
                Some(wire::job::Parameters::TextToImage(image)) => self.is_in(&image.prompt),
                None => job.workflow.as_ref().is_some_and(|it| self.is_in(&it.summary)),
            }
    }

    fn is_in(&self, prompt: &str) -> bool {
        let prompt = prompt.to_lowercase();
        self.texts.iter().all(|text| prompt.contains(text))
    }
}
