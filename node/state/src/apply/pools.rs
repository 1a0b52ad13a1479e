//! Creates and removes pools, and registers their workers.

use crate::command::RegisterNode;
use crate::job::{Digest, JobId};
use crate::limits::POOLS_MAX;
use crate::pools::{Pool, PoolChange, PoolRefusal, Protocol};
use crate::reply::{LogIndex, Refusal, Reply};
use crate::roster::NodeId;
use crate::state::State;
use crate::trail::TrailRecord;

/// A new job has one part in so many of a pool's mean engine time.
const MEAN_PARTS: u64 = 8;

impl State {
    pub(super) fn change_pools(
        &mut self,
        index: LogIndex,
        change: &PoolChange,
    ) -> Result<Reply, Refusal> {
        match change {
            PoolChange::Add(name, protocol, author) => {
                if self.is_new_pool(name, *protocol, None)? {
                    self.pools.insert(name.as_str().into(), Pool::new(*protocol));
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
                self.register_in_pool(register, *protocol)?
            }
            PoolChange::ReportCatalog(node, catalog) => {
                self.record_catalog(*node, catalog.digest)?
            }
        }
        Ok(Reply::Done)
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
        register: &RegisterNode,
        protocol: Protocol,
    ) -> Result<(), Refusal> {
        let name = register.serves.clone().expect("it was validated");
        let is_new = self.is_new_pool(&name, protocol, Some(register.node))?;
        self.record_node(register)?;
        if is_new {
            self.pools.insert(name, Pool::new(protocol));
            self.settle_reference_models();
        }
        Ok(())
    }

    fn record_catalog(&mut self, node: NodeId, digest: Digest) -> Result<(), Refusal> {
        let name = self.pool_of(self.node(node).ok_or(Refusal::UnknownNode)?);
        let name = name.ok_or(PoolRefusal::Unknown)?.to_owned();
        let catalogs = &self.pools[name.as_str()].catalogs;
        if catalogs.get(&node) == Some(&digest) {
            return Ok(());
        }
        // Only a pool's sole catalog can have outlived its worker.
        let has_left =
            |id: &NodeId| self.node(*id).is_none_or(|it| self.pool_of(it) != Some(&name));
        let is_outdated = catalogs.keys().next().is_some_and(has_left);
        let catalogs = &mut self.pools[name.as_str()].catalogs;
        if is_outdated {
            catalogs.clear();
        }
        catalogs.insert(node, digest);
        self.undecline(node);
        Ok(())
    }

    /// Drops the catalog of a node that is about to leave its pool, unless it is the last one.
    pub(super) fn leave_pool(&mut self, node: NodeId) {
        let name = self.nodes.get(&node).and_then(|node| node.serves.as_deref());
        if let Some(pool) = name.and_then(|name| self.pools.get_mut(name))
            && pool.catalogs.len() > 1
        {
            pool.catalogs.remove(&node);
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
