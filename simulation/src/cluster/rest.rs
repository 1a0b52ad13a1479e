//! What must hold once all faults are over: the cluster has come to rest, every peer holds what clients were told,
//! and a fresh job is drawn through each.
//!
//! For rigs whose peers run in this process, so that one may look into them. It must not know how the peers reach one
//! another.

use super::clients::{self, Answers, Reach, Told};
use super::engine::{MADE, picture};
use super::eye::Onlooker;
use super::hardware::address;
use super::loaded::UNVERSIONED;
use super::{Event, Plan, Shape, served, versions};
use atelier_client::Phase as Ended;
use atelier_peer::peer::Peer;
use atelier_ports::Log;
use atelier_state::{ArtifactRef, Digest, Job, JobId, Phase};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// For a fresh job, once everything has come to rest.
const FRESH: Duration = Duration::from_secs(30);

/// A property that is broken, and how.
pub(crate) type Broken = (&'static str, String);

/// A machine whose peer runs in this process.
pub(crate) trait Machine {
    /// Its number.
    fn id(&self) -> u64;

    /// The peer that runs there.
    fn peer(&self) -> Option<Arc<Peer>>;

    /// Says whether it holds an artifact.
    fn holds(&self, digest: Digest) -> bool;

    /// The feature level that its version understands.
    fn level(&self) -> u32;

    /// The label of the model that its engine has loaded.
    fn model(&self) -> Option<String>;

    /// Whether it generates images.
    fn generates(&self) -> bool {
        true
    }

    /// Whether an ephemeral worker runs there.
    fn has_worker(&self) -> bool {
        false
    }

    /// The parameters of everything that its engine ever began to draw.
    fn begun(&self) -> Vec<Bytes>;
}

/// A cluster after its faults.
pub(crate) struct Rest<'a, M> {
    pub(crate) plan: &'a Plan,
    pub(crate) machines: &'a [Arc<M>],
    pub(crate) told: &'a Told,
    pub(crate) onlooker: &'a Onlooker,
}

impl<'a, M: Machine> Rest<'a, M> {
    /// The machines whose peers belong to the cluster, by what its leader says.
    ///
    /// # Errors
    /// Says why nobody can tell.
    pub(crate) fn members(&self) -> Result<Vec<&'a Arc<M>>, String> {
        let statuses = self.machines.iter().filter_map(|host| host.peer());
        let statuses: Vec<_> = statuses.map(|peer| peer.raft().status().borrow().clone()).collect();
        let mut leading = statuses.iter().filter(|status| status.is_leader);
        let (Some(leader), None) = (leading.next(), leading.next()) else {
            let count = statuses.iter().filter(|status| status.is_leader).count();
            return Err(format!("{count} peers lead"));
        };
        let belongs =
            |host: &&Arc<M>| leader.addresses.values().any(|known| *known == address(host.id()));
        Ok(self.machines.iter().filter(belongs).collect())
    }

    /// Says why the cluster has not come to rest.
    ///
    /// # Errors
    /// That.
    pub(crate) fn rests(&self) -> Result<(), String> {
        self.told.waits(self.plan)?;
        let (members, mut agreed) = (self.members()?, None);
        for host in self.machines {
            let is_member = members.iter().any(|member| member.id() == host.id());
            if !is_member && host.peer().is_some() {
                return Err(format!("peer {} is no member and runs", host.id()));
            }
        }
        let understood = members.iter().map(|host| host.level()).min().unwrap_or(0);
        for host in &members {
            let peer = host.peer().ok_or_else(|| format!("peer {} does not run", host.id()))?;
            let level = peer.raft().view().borrow().state.features();
            if level < understood {
                return Err(format!("the feature level is {level}, all understand {understood}"));
            }
            let reasons = peer.unready_reasons();
            if !reasons.is_empty() {
                return Err(format!("peer {} is not ready: {}", host.id(), reasons.join(", ")));
            }
            let status = peer.raft().status().borrow().clone();
            // The status is published after the view, which clients have been answered from.
            let applied = (status.applied, peer.raft().view().borrow().applied);
            let known = (applied, status.voters, status.addresses);
            if *agreed.get_or_insert_with(|| known.clone()) != known {
                return Err(format!("peer {} knows {known:?}, another {agreed:?}", host.id()));
            }
        }
        self.versions_rest(&members)
    }

    /// Says why the members' and workers' model versions have not converged.
    fn versions_rest(&self, members: &[&Arc<M>]) -> Result<(), String> {
        let peer = members.first().and_then(|host| host.peer());
        let Some(peer) = peer.filter(|_| self.plan.shape.versioned) else { return Ok(()) };
        let ephemeral = self.machines.iter().filter(|host| host.has_worker() && host.generates());
        let workers = members.iter().copied().filter(|host| host.generates()).chain(ephemeral);
        let loaded = workers.map(|host| (self.onlooker.node_of(host.id()), host.model()));
        let view = peer.raft().view().borrow().clone();
        served::check_converged(&view.state, &loaded.collect())
    }

    /// Who was said to have come or left has.
    pub(crate) fn judge_members(&self, belongs: BTreeMap<u64, bool>) -> Result<(), Broken> {
        let members = self.members().map_err(|why| ("liveness", why))?;
        for (machine, belongs) in belongs {
            let is_member = members.iter().any(|member| member.id() == machine);
            if is_member != belongs {
                let detail = format!(
                    "machine {machine} belongs to the cluster: {is_member}, the operator was told: {belongs}"
                );
                return Err(("membership", detail));
            }
        }
        Ok(())
    }

    /// Compares what clients were told with what every peer holds.
    pub(crate) fn judge(&self) -> Result<(), Broken> {
        let members = self.members().map_err(|why| ("liveness", why))?;
        for (job, answers) in self.told.all() {
            for host in &members {
                self.judge_at(host, job, &answers)?;
            }
        }
        Ok(())
    }

    /// The log did what it may, and the peers have the state that it makes.
    /// Returns what it shows of model versions.
    pub(crate) fn judge_log(&self) -> Result<BTreeMap<String, u64>, Broken> {
        let members = self.members().map_err(|why| ("liveness", why))?;
        let begun = self.machines.iter().flat_map(|machine| {
            let all = machine.begun().into_iter();
            all.map(|parameters| (machine.id(), parameters))
        });
        let peer =
            members.first().and_then(|host| host.peer()).expect("all run, as the cluster rests");
        self.onlooker.judge_log(&peer, begun)
    }

    fn judge_at(&self, host: &M, number: u64, answers: &Answers) -> Result<(), Broken> {
        let peer = host.peer().expect("all run, as the cluster rests");
        let view = peer.raft().view().borrow().clone();
        let Some(job) = view.state.job(id_in_state(number)) else {
            return Err((
                "kept",
                format!("job {number} was accepted, peer {} has none", host.id()),
            ));
        };
        if answers.cancelled && job.phase != Phase::Cancelled {
            let phase = job.phase.name();
            return Err(("cancelled", format!("job {number} was called off and is {phase}")));
        }
        let Some(ended) = &answers.ended else { return Ok(()) };
        let same = match ended.phase {
            Ended::Succeeded => job.phase == Phase::Succeeded,
            Ended::Cancelled => job.phase == Phase::Cancelled,
            Ended::Failed => job.phase == Phase::Failed,
            Ended::Queued | Ended::Leased => false,
        };
        if !same {
            let phase = job.phase.name();
            let detail = format!("job {number} was told as {:?} and is {phase}", ended.phase);
            return Err(("result", detail));
        }
        if job.phase == Phase::Failed {
            let mut errors = job.attempts.iter().map(|attempt| attempt.error.as_str());
            return match errors.find(|error| !error.contains(MADE)) {
                None => Ok(()),
                Some(error) => {
                    Err(("result", format!("job {number} failed, and nothing made it: {error}")))
                }
            };
        }
        if job.phase != Phase::Succeeded {
            return Ok(());
        }
        if !has_expected_image(&self.plan.shape, job) {
            let detail = format!("job {number} has another picture than an undisturbed run gives");
            return Err(("artifact", detail));
        }
        self.judge_copies(number, &job.artifacts)
    }

    /// Who is named as a holder of a result holds it: the log said so when the job was completed.
    fn judge_copies(&self, number: u64, artifacts: &[ArtifactRef]) -> Result<(), Broken> {
        for artifact in artifacts {
            for holder in &artifact.holders {
                let machine = self.onlooker.machine_of(holder.0);
                let host = self.machines.iter().find(|host| host.id() == machine);
                if host.is_some_and(|host| !host.holds(artifact.digest)) {
                    let detail = format!(
                        "node {holder} is named as a holder of the picture of job {number} and has none"
                    );
                    return Err(("copies", detail));
                }
            }
        }
        Ok(())
    }
}

/// A fresh job succeeds through each of these peers.
pub(crate) async fn draw_fresh(
    reach: &impl Reach,
    seed: u64,
    peers: &[u64],
    onlooker: &Onlooker,
) -> Result<(), Broken> {
    for id in peers {
        let what = format!("has a fresh job drawn through {id}");
        onlooker.tell(Event::Act { text: what.clone() });
        let client = clients::client(reach, &format!("prober-{id}"), seed, &[*id]);
        let fresh = async {
            let submission = clients::submission(1_000_000 + id);
            let accepted = client.submit_request(&submission).await.map_err(|e| e.to_string())?;
            let mut watch = client.watch(accepted.job);
            while watch.next().await.transpose().map_err(|e| e.to_string())?.is_some() {}
            let job = client.wait_info(&accepted).await.map_err(|e| e.to_string())?;
            match job.phase {
                Ended::Succeeded if job.leases > 1 => {
                    Err(format!("nothing disturbs it, and it took {} leases", job.leases))
                }
                Ended::Succeeded => Ok(()),
                other => Err(format!("it ended as {other:?}")),
            }
        };
        let drawn = timeout(FRESH, fresh).await;
        let drawn = drawn.unwrap_or_else(|_| Err(format!("not drawn within {FRESH:?}")));
        let came = drawn.as_ref().map_or_else(|why| why.as_str(), |()| "done");
        onlooker.tell(Event::ActEnds { text: format!("{what}: {came}") });
        drawn.map_err(|why| ("liveness", format!("a fresh job through peer {id}: {why}")))?;
    }
    Ok(())
}

/// Whether a job's image is what an undisturbed run gives on one of the plan's engines.
pub(super) fn has_expected_image(shape: &Shape, job: &Job) -> bool {
    let models = models_of(shape, job);
    let images = (0..shape.classes.max(1)).flat_map(|class| {
        models.iter().map(move |model| picture(class, model, &job.submit.parameters))
    });
    let mut expected = images.map(|image| *blake3::hash(&image).as_bytes());
    let found: Vec<_> = job.artifacts.iter().map(|artifact| artifact.digest.0).collect();
    expected.any(|digest| found == [digest])
}

/// Lists the models that a job's image may be from. Below feature level 6 a job records none.
fn models_of(shape: &Shape, job: &Job) -> Vec<String> {
    match &job.model {
        Some(model) => vec![model.to_string()],
        None if !shape.versioned => vec![UNVERSIONED.to_owned()],
        None => {
            let configured = (1..=shape.peers + 1).filter_map(|id| versions::configured(id, shape));
            configured
                .map(|version| versions::manifest(version, None).label().to_string())
                .collect()
        }
    }
}

/// Returns the state's id of a job of the plan.
pub(super) fn id_in_state(number: u64) -> JobId {
    clients::job_id(number).to_string().parse().expect("a client's id is a job id")
}
