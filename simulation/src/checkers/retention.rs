//! A greedy tenant costs the others no result, and cancelled jobs displace none.
//!
//! The plan sets `retention.jobs` so that every other tenant stays within an equal share.

use super::ensure;
use atelier_state::{Command, Job, JobId, Phase, State};
use std::collections::BTreeSet;

/// Follows the purges in a log.
#[derive(Debug)]
pub(crate) struct Retention {
    greedy: &'static str,
    /// The jobs that the operator purges or their tenant deletes.
    manual: BTreeSet<JobId>,
    /// How many of those are gone. The leader may have counted them when it chose a slice.
    manually_purged: usize,
}

impl Retention {
    pub(crate) fn new(greedy: &'static str, manual: BTreeSet<JobId>) -> Retention {
        Retention { greedy, manual, manually_purged: 0 }
    }

    /// Checks an applied command, and returns the jobs that retention has purged with it.
    ///
    /// # Errors
    /// Another tenant has lost a result, or a result was purged although all results fit.
    pub(crate) fn see<'a>(
        &mut self,
        command: &Command,
        (before, after): (&'a State, &State),
    ) -> Result<Vec<&'a Job>, String> {
        // The leader may also have counted a job that was then starred or redelivered.
        let may_protect = match command.action() {
            Command::SetArchiveOf(..) => after.uses_stars(),
            action => matches!(action, Command::SetDelivery(_)),
        };
        let is_protected = may_protect && after.protected_count() > before.protected_count();
        self.manually_purged += usize::from(is_protected);
        let Some(jobs) = command.removed_jobs() else { return Ok(Vec::new()) };
        let gone = jobs.iter().filter(|id| after.job(**id).is_none());
        let gone = gone.filter_map(|id| before.job(*id)).filter(|job| !job.submit.is_transient());
        let (manual, purged): (Vec<&Job>, Vec<&Job>) =
            gone.partition(|job| self.manual.contains(&job.id()));
        self.manually_purged += manual.len();
        let is_result = |job: &Job| {
            matches!(job.phase, Phase::Succeeded | Phase::Failed)
                && !job.submit.is_transient()
                && after.can_purge(job)
        };
        let results = after.jobs().filter(|(_, job)| is_result(job)).count();
        let limit = before.settings().retention_jobs();
        for job in purged.iter().filter(|job| job.phase != Phase::Cancelled) {
            let (id, tenant) = (job.id(), &*job.submit.tenant);
            ensure(tenant == self.greedy, || {
                format!("job {id} of {tenant} was purged, although that tenant is within its share")
            })?;
            ensure(results + self.manually_purged >= limit, || {
                format!("job {id} was purged, and only {results} of {limit} results are left")
            })?;
        }
        Ok(purged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_state::{
        Assign, Author, Cancel, Fail, FencingToken, Forget, LogIndex, NodeId, RaiseFeatures,
        RegisterNode, SetSettings, SettingChange, SettingValue, Submit,
    };

    fn apply(state: &mut State, command: &Command) {
        state.apply(LogIndex(state.applied().0 + 1), command);
    }

    /// The limit is 3. Job 1 is the studio's; 2 to 4 are the shop's, and its job 5 is cancelled.
    fn purge(jobs: &[u128], manual: &[u128]) -> Result<usize, String> {
        let (mut state, node) = (State::new(), NodeId(1));
        let value = Some(SettingValue::Number(3));
        let changes = vec![SettingChange { key: "retention.jobs".to_owned(), value }];
        let set = SetSettings { expected_version: 0, changes, author: Author::default() };
        let (address, class, model) = ("http://a:1".to_owned(), String::new(), String::new());
        let (incarnation, slots, witness, serves) = (1, 1, false, None);
        let register =
            RegisterNode { node, address, incarnation, slots, class, model, witness, serves };
        apply(&mut state, &Command::RaiseFeatures(RaiseFeatures { level: 2 }));
        apply(&mut state, &Command::SetSettings(set));
        apply(&mut state, &Command::RegisterNode(register));
        for job in (1..=5).map(JobId) {
            let tenant = if job.0 == 1 { "studio" } else { "shop" }.into();
            let submit = Submit { tenant, ..Submit::new(job, "k", Default::default()) };
            apply(&mut state, &Command::Submit(submit));
            apply(&mut state, &Command::Assign(Assign { job, node, incarnation }));
            let (token, error) = (FencingToken(state.applied().0), "broken".to_owned());
            let end = match job.0 {
                5 => Command::Cancel(Cancel { job, reason: error, finished_ms: 1 }),
                _ => Command::Fail(Fail { job, token, error, permanent: true, finished_ms: 1 }),
            };
            apply(&mut state, &end);
        }
        let forget = Command::Forget(Forget { jobs: jobs.iter().copied().map(JobId).collect() });
        let before = state.clone();
        apply(&mut state, &forget);
        let mut checker = Retention::new("shop", manual.iter().copied().map(JobId).collect());
        checker.see(&forget, (&before, &state)).map(|purged| purged.len())
    }

    #[test]
    fn only_cancelled_jobs_and_the_greedy_tenants_surplus_may_go() {
        assert_eq!(purge(&[5, 2], &[]), Ok(2));
        assert_eq!(purge(&[1], &[1]), Ok(0));
        let error = purge(&[1], &[]).expect_err("the oldest job is another tenant's");
        assert!(error.contains("within its share"), "{error}");
        let error = purge(&[2, 3], &[]).expect_err("a result went in place of the cancelled job");
        assert!(error.contains("only 2 of 3 results"), "{error}");
    }
}
