//! Idempotency keys: which job each leads to, and those that outlive their jobs.

use crate::command::{Submit, TenantKey};
use crate::features;
use crate::job::{Digest, Job, JobId};
use crate::limits::{KEYS_MAX, KEYS_MAX_BEFORE_5};
use crate::state::{FeatureLevel, State};
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// The key of a job that is forgotten.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyRecord {
    /// Whose key it is, and the key.
    pub key: TenantKey,
    /// The job that it led to.
    pub job: JobId,
    /// What the job asked for: `request_digest`.
    pub request: Digest,
    /// When the job ended, wall clock in milliseconds.
    pub finished_ms: u64,
}

/// Returns the digest of what a submit asks for, whoever asks: kind and parameters.
pub(crate) fn request_digest(submit: &Submit) -> Digest {
    let mut hasher = blake3::Hasher::new();
    // The length keeps kind and parameters apart.
    hasher.update(&u64::try_from(submit.kind.len()).expect("a usize fits").to_le_bytes());
    hasher.update(submit.kind.as_bytes());
    hasher.update(&submit.parameters);
    Digest(*hasher.finalize().as_bytes())
}

/// How many keys of forgotten jobs are kept at a feature level.
pub(crate) const fn keys_max(level: FeatureLevel) -> usize {
    if level.0 < features::TENANT_KEY_EVICTION { KEYS_MAX_BEFORE_5 } else { KEYS_MAX }
}

/// All keys. Clones share their structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    // Derived: of the jobs that are remembered.
    pub(crate) owners: OrdMap<TenantKey, JobId>,
    pub(crate) forgotten: OrdMap<TenantKey, Arc<KeyRecord>>,
    // Derived: by the time of their jobs' ends.
    pub(crate) oldest: OrdSet<(u64, TenantKey)>,
    shares: Shares,
    // The API key that brought each key, by its job. From feature level 27 on.
    pub(crate) api_keys: OrdMap<JobId, u64>,
}

/// The keys of forgotten jobs by tenant. All of it is derived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Shares {
    // By the time of their jobs' ends.
    keys: OrdMap<Arc<str>, OrdSet<(u64, Arc<str>)>>,
    // How many each has.
    sizes: OrdSet<(usize, Arc<str>)>,
}

impl Shares {
    /// Changes what a tenant has; one that has nothing is not kept.
    fn change(&mut self, tenant: &Arc<str>, change: impl FnOnce(&mut OrdSet<(u64, Arc<str>)>)) {
        let mut keys = self.keys.remove(tenant).unwrap_or_default();
        self.sizes.remove(&(keys.len(), Arc::clone(tenant)));
        change(&mut keys);
        if !keys.is_empty() {
            self.sizes.insert((keys.len(), Arc::clone(tenant)));
            self.keys.insert(Arc::clone(tenant), keys);
        }
    }

    /// The oldest key of the tenant that has most; of equals the last by name.
    fn oldest_of_largest(&self) -> Option<TenantKey> {
        let (_, tenant) = self.sizes.get_max()?;
        let (_, key) = self.keys.get(tenant)?.get_min()?;
        Some(TenantKey { tenant: Arc::clone(tenant), key: Arc::clone(key) })
    }
}

impl Keys {
    pub(crate) fn owner(&self, key: &TenantKey) -> Option<JobId> {
        self.owners.get(key).copied()
    }

    pub(crate) fn forgotten(&self, key: &TenantKey) -> Option<&KeyRecord> {
        self.forgotten.get(key).map(Arc::as_ref)
    }

    pub(crate) fn forgotten_oldest(&self) -> impl Iterator<Item = &KeyRecord> {
        self.oldest.iter().map(|(_, key)| self.forgotten(key).expect("the index names records"))
    }

    /// Notes the job that brought a key. That no other one did is the caller's to know; in a
    /// snapshot the audit finds it.
    pub(crate) fn own(&mut self, key: TenantKey, job: JobId) {
        self.owners.insert(key, job);
    }

    pub(crate) fn disown(&mut self, key: &TenantKey, job: JobId) {
        let owner = self.owners.remove(key);
        assert_eq!(owner, Some(job), "a key leads to the job that brought it");
    }

    /// Remembers the key of a job that is forgotten; at the bound another one makes room.
    pub(crate) fn remember(&mut self, job: &Job, level: FeatureLevel) {
        let Some(key) = TenantKey::of(&job.submit) else { return };
        let (request, finished_ms) = (request_digest(&job.submit), job.finished_ms);
        let record = KeyRecord { key, job: job.id(), request, finished_ms };
        self.insert_forgotten(Arc::new(record));
        if self.forgotten.len() > keys_max(level) {
            let least = match level.0 {
                0..5 => self.oldest.get_min().map(|(_, key)| key.clone()),
                _ => self.shares.oldest_of_largest(),
            };
            self.forget(&least.expect("there are some"));
        }
        assert!(self.forgotten.len() <= keys_max(level));
    }

    pub(crate) fn insert_forgotten(&mut self, record: Arc<KeyRecord>) {
        let key = record.key.clone();
        self.forget(&key);
        self.oldest.insert((record.finished_ms, key.clone()));
        self.shares.change(&key.tenant, |keys| {
            keys.insert((record.finished_ms, Arc::clone(&key.key)));
        });
        self.forgotten.insert(key, record);
    }

    /// Drops the key of a forgotten job, if there is one.
    pub(crate) fn forget(&mut self, key: &TenantKey) {
        if let Some(record) = self.forgotten.remove(key) {
            let entry = self.oldest.remove(&(record.finished_ms, key.clone()));
            assert!(entry.is_some(), "the index names each record");
            self.api_keys.remove(&record.job);
            self.shares.change(&key.tenant, |keys| {
                keys.remove(&(record.finished_ms, Arc::clone(&key.key)));
            });
        }
    }
}

impl State {
    /// Returns the id of the API key with which an idempotency key was first used, if that is known.
    pub fn api_key_of(&self, tenant: &str, key: &str) -> Option<u64> {
        let key = TenantKey { tenant: tenant.into(), key: key.into() };
        let job = self.keys.owner(&key).or_else(|| Some(self.keys.forgotten(&key)?.job))?;
        self.keys.api_keys.get(&job).copied()
    }

    /// Returns a tenant's first idempotency key with a prefix, also if its job is forgotten.
    pub fn first_key_with(&self, tenant: &str, prefix: &str) -> Option<&str> {
        let least = TenantKey { tenant: tenant.into(), key: prefix.into() };
        let owned = self.keys.owners.get_next(&least).map(|(key, _)| key);
        let forgotten = self.keys.forgotten.get_next(&least).map(|(key, _)| key);

        let mut next = owned.into_iter().chain(forgotten);
        next.find(|it| *it.tenant == *tenant && it.key.starts_with(prefix)).map(|it| &*it.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(tenant: &str, number: u64) -> Arc<KeyRecord> {
        let key = TenantKey { tenant: tenant.into(), key: format!("k{number}").into() };
        let (job, request) = (JobId(u128::from(number) + 1), Digest([0; 32]));
        Arc::new(KeyRecord { key, job, request, finished_ms: number })
    }

    #[test]
    fn who_has_most_makes_room_with_the_oldest() {
        let mut keys = Keys::default();
        for (tenant, number) in [("small", 1), ("large", 2), ("large", 3), ("large", 4)] {
            keys.insert_forgotten(record(tenant, number));
        }
        for expected in ["k2", "k3"] {
            let least = keys.shares.oldest_of_largest().expect("there are some");
            assert_eq!((&*least.tenant, &*least.key), ("large", expected));
            keys.forget(&least);
        }
        let last = keys.shares.oldest_of_largest().expect("one each");
        assert_eq!(&*last.tenant, "small", "of equals the last by name");
        keys.forget(&last);
        keys.forget(&record("large", 4).key);
        assert_eq!(keys, Keys::default(), "nothing is left of who has nothing");
    }
}
