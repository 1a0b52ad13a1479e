//! Creates and removes pools, registers their workers, and remembers those that have left.

use crate::command::RegisterNode;
use crate::job::{Digest, JobId};
use crate::limits::POOLS_MAX;
use crate::pools::{AWAITED_MAX, Pool, PoolChange, PoolRefusal, Protocol};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use crate::trail::{Author, TrailRecord};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A new job has one part in so many of a pool's mean engine time.
const MEAN_PARTS: u64 = 8;
/// The names by which requests select the built-in model.
const FAMILIES: [&str; 2] = ["z-image-turbo", "z-image"];

impl State {
    pub(super) fn change_pools(
        &mut self,
        index: LogIndex,
        change: &PoolChange,
    ) -> Result<Reply, Refusal> {
        match change {
            PoolChange::Add(name, protocol, author) => {
                if self.is_new_pool(name, *protocol, None)? {
                    self.add_pool(name.as_str().into(), *protocol);
                    let act = format!("add pool {name} with protocol {protocol}");
                    self.note_act(TrailRecord { index, act, author: author.clone() });
                }
            }
            PoolChange::Remove(name, author) if self.pool(name).is_some() => {
                if self.is_queue_in_use(name, None) {
                    return Err(PoolRefusal::InUse.into());
                }
                self.pools.remove(name.as_str());
                let act = format!("remove pool {name}");
                self.note_act(TrailRecord { index, act, author: author.clone() });
            }
            PoolChange::Remove(..) => {}
            PoolChange::Register(register, protocol) => {
                self.register_in_pool(index, register, *protocol)?
            }
            PoolChange::ReportCatalog(node, catalog) => {
                self.record_catalog(*node, catalog.digest)?
            }
            PoolChange::ReportContents(node, contents) => {
                let name = self.pool_name_of(*node)?;
                let before = self.pools[&name].contents.insert(*node, *contents);
                if self.records_facts() && before.is_none() {
                    let equals = self.pools[&name].workers_with(*contents).collect();
                    self.reconsider_declines(*node, &equals);
                }
                self.stop_awaiting_like(*node, &name);
            }
            PoolChange::StopAwaiting(node) => {
                let awaiting = self.pools.iter().find(|(_, pool)| pool.awaited.contains_key(node));
                if let Some(name) = awaiting.map(|(name, _)| Arc::clone(name)) {
                    self.pools[&name].stop_awaiting(*node);
                }
            }
            PoolChange::NameFile(order) => self.name_file(index, order),
            PoolChange::UseName(order) => self.use_name(index, order),
        }
        Ok(Reply::Done)
    }

    fn add_pool(&mut self, name: Arc<str>, protocol: Protocol) {
        let comfy = self.pools.iter().filter(|(_, pool)| pool.protocol == Protocol::ComfyUi);
        let comfy = Vec::from_iter(comfy.map(|(name, _)| Arc::clone(name)));
        if let ([only], Protocol::ComfyUi) = (&comfy[..], protocol)
            && self.is_resilient()
        {
            self.pools[only].is_first = true;
        }
        self.pools.insert(name, Pool::new(protocol));
    }

    /// Checks that a pool exists or can be created. The node `moving` may have served a model of
    /// that name.
    fn is_new_pool(
        &self,
        name: &str,
        protocol: Protocol,
        moving: Option<NodeId>,
    ) -> Result<bool, PoolRefusal> {
        match self.pool(name) {
            Some(pool) if pool.protocol == protocol => Ok(false),
            Some(_) => Err(PoolRefusal::Protocol),
            None if self.is_queue_in_use(name, moving) => Err(PoolRefusal::NameTaken),
            None if self.pools.len() >= POOLS_MAX => Err(PoolRefusal::Full),
            None => Ok(true),
        }
    }

    fn is_queue_in_use(&self, name: &str, except: Option<NodeId>) -> bool {
        self.served.contains_key(name) || self.nodes_of(Some(name)).any(|it| Some(it.0) != except)
    }

    fn register_in_pool(
        &mut self,
        index: LogIndex,
        register: &RegisterNode,
        protocol: Protocol,
    ) -> Result<(), Refusal> {
        let node = register.node;
        let name = register.serves.clone().expect("it was validated");
        let is_new = self.is_new_pool(&name, protocol, Some(node))?;
        if is_new && self.is_resilient() && !self.may_create_pool(node, &name) {
            return Err(PoolRefusal::BuiltInName.into());
        }

        self.record_node(register)?;
        if is_new {
            self.add_pool(Arc::clone(&name), protocol);
            self.settle_reference_models();
        }
        if is_new && self.is_resilient() {
            let key = self.worker_key(node).and_then(|key| self.fleet.keys.get(&key));
            let who = key.map_or_else(String::new, |key| key.name.clone());
            let act = format!("add pool {name} with protocol {protocol} for node {node}");
            self.note_act(TrailRecord { index, act, author: Author { who, ..Author::default() } });
        }
        self.stop_awaiting_like(node, &name);
        Ok(())
    }

    /// A pool gets the requests for its name. So the built-in model's name needs an administrator's
    /// word: the cluster token, or a key for that pool.
    fn may_create_pool(&self, node: NodeId, name: &str) -> bool {
        let is_family = FAMILIES.iter().any(|family| family.eq_ignore_ascii_case(name));
        let is_built_in = is_family || self.registry.find(name).is_some();
        !is_built_in || self.worker_key(node).is_none() || self.worker_key_pool(node) == Some(name)
    }

    fn pool_name_of(&self, node: NodeId) -> Result<Arc<str>, Refusal> {
        let name = self.pool_of(self.node(node).ok_or(Refusal::UnknownNode)?);
        Ok(name.ok_or(PoolRefusal::Unknown)?.into())
    }

    /// Returns a digest that is equal for the workers of a pool that can run the same jobs; `None`
    /// for one that has never been ready.
    fn contents_of(&self, node: NodeId, pool: &Pool) -> Option<Digest> {
        let model = &self.node(node)?.model;
        let of_model =
            || (!model.is_empty()).then(|| Digest(blake3::hash(model.as_bytes()).into()));
        pool.contents.get(&node).or(pool.catalogs.get(&node)).copied().or_else(of_model)
    }

    /// Lets jobs wait for a worker that is about to leave, unless its pool has another like it.
    pub(super) fn await_in_pool(&mut self, node: NodeId) {
        let Ok(name) = self.pool_name_of(node) else { return };
        let pool = &self.pools[&name];
        let Some(contents) = self.contents_of(node, pool) else { return };

        let is_like = |id: NodeId| id != node && self.contents_of(id, pool) == Some(contents);
        if self.nodes_of(Some(&name)).any(|(id, _)| is_like(id)) {
            return;
        }

        let pool = &mut self.pools[&name];
        if let Some(&(lowest, _)) =
            pool.awaited.get_min().filter(|_| pool.awaited.len() == AWAITED_MAX)
        {
            pool.stop_awaiting(lowest);
        }
        pool.awaited.insert(node, contents);
    }

    /// Ends the wait for the departed workers that a present one replaces.
    fn stop_awaiting_like(&mut self, node: NodeId, name: &str) {
        let pool = &self.pools[name];
        // A worker of release 0.3 has reported only its catalog.
        let digests = [self.contents_of(node, pool), pool.catalogs.get(&node).copied()];
        let replaced =
            pool.awaited.iter().filter(|(id, it)| **id == node || digests.contains(&Some(**it)));
        for id in Vec::from_iter(replaced.map(|(id, _)| *id)) {
            match id == node {
                true => drop(self.pools[name].awaited.remove(&id)),
                false => self.pools[name].stop_awaiting(id),
            }
        }
    }

    fn record_catalog(&mut self, node: NodeId, digest: Digest) -> Result<(), Refusal> {
        let name = self.pool_name_of(node)?;
        let catalogs = &self.pools[&name].catalogs;
        if catalogs.get(&node) == Some(&digest) {
            return Ok(());
        }
        let pool = &self.pools[&name];
        let has_left =
            |id: &NodeId| self.node(*id).is_none_or(|it| self.pool_of(it) != Some(&*name));
        let outdated =
            pool.catalogs.keys().filter(|id| has_left(id) && !pool.awaited.contains_key(*id));
        let outdated = Vec::from_iter(outdated.copied());

        let catalogs = &mut self.pools[&name].catalogs;
        for id in outdated {
            catalogs.remove(&id);
        }
        let is_first = catalogs.insert(node, digest).is_none();

        // A new worker has reported its contents before, and keeps the declines of its equals.
        let has_inherited = is_first && self.pools[&name].contents.contains_key(&node);
        if !has_inherited || !self.records_facts() {
            self.reconsider_declines(node, &BTreeSet::new());
        }
        self.stop_awaiting_like(node, &name);
        Ok(())
    }

    /// Drops the catalog of a node that is about to leave its pool, unless it is awaited.
    pub(super) fn leave_pool(&mut self, node: NodeId) {
        let name = self.nodes.get(&node).and_then(|node| node.serves.as_deref());
        let Some(pool) = name.and_then(|name| self.pools.get_mut(name)) else { return };
        pool.contents.remove(&node);
        if !pool.awaited.contains_key(&node) {
            pool.drop_catalog(node);
        }
    }

    /// Adds a succeeded job to the mean engine time of its pool, unless it was not measured.
    pub(super) fn count_pool_time(&mut self, job: JobId, engine_us: u64) {
        let submit = &self.jobs[&job].submit;
        let name = submit.pool().filter(|_| engine_us > 0);
        if let Some(pool) = name.and_then(|name| self.pools.get_mut(name)) {
            let (mean, sample) = (pool.engine_us_mean, engine_us / u64::from(submit.cost));
            pool.engine_us_mean =
                if mean == 0 { sample } else { mean - mean / MEAN_PARTS + sample / MEAN_PARTS };
        }
    }
}

impl Pool {
    /// Walks the present and the awaited workers with these node classes and models.
    fn workers_with(&self, contents: Digest) -> impl Iterator<Item = NodeId> {
        let workers = self.contents.iter().chain(&self.awaited);
        workers.filter(move |(_, own)| **own == contents).map(|(node, _)| *node)
    }

    fn stop_awaiting(&mut self, node: NodeId) {
        self.awaited.remove(&node);
        self.drop_catalog(node);
    }

    /// The last catalog stays, so that an empty pool can still describe itself.
    fn drop_catalog(&mut self, node: NodeId) {
        if self.catalogs.len() > 1 {
            self.catalogs.remove(&node);
        }
    }
}
