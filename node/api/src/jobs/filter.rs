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
    /// In lowercase.
    search: Option<String>,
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
        let (tenant, search) = (tenant.map(str::to_owned), search.map(str::to_lowercase));
        JobFilter { tenant, node: node.map(NodeId), search, skips_count: false }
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
        self.node.is_none() && self.search.is_none()
    }

    pub(crate) fn matches(&self, job: &Job) -> bool {
        #[cfg(test)]
        VISITED.set(VISITED.get() + 1);
        let has_text = |text: &str| match workflow_of(&job.submit.kind, &job.submit.parameters) {
            Some(workflow) => contains(&workflow.summary, text),
            None => convert::parameters(job).is_some_and(|it| contains(&it.prompt, text)),
        };
        self.tenant.as_deref().is_none_or(|tenant| *job.submit.tenant == *tenant)
            && self.node.is_none_or(|node| job.last_node == Some(node))
            && self.search.as_deref().is_none_or(has_text)
    }

    /// Applies the search alone, to a job that may no longer be in the state.
    pub(crate) fn matches_prompt_of(&self, job: &wire::Job) -> bool {
        self.search.as_deref().is_none_or(|text| match &job.parameters {
            Some(wire::job::Parameters::TextToImage(image)) => contains(&image.prompt, text),
            None => job.workflow.as_ref().is_some_and(|it| contains(&it.summary, text)),
        })
    }
}

fn contains(prompt: &str, lowercase: &str) -> bool {
    prompt.to_lowercase().contains(lowercase)
}
