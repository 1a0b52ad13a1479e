//! A state with helpers for the registry's commands. Every step is audited.

use crate::story::{apply_audited, command};
use atelier_state::registry::{
    Blob, Manifest, NodeModels, PROBE_PROMPTS, ProbeRun, RegistryChange, RegistryRefusal, Rollback,
    RollbackCause, Rollout, RolloutPlan, RolloutStep,
};
use atelier_state::{
    ArtifactRef, Command, Digest, Job, JobId, LogIndex, NodeId, Reply, State, Submit, place,
};

pub(crate) const STABLE: u8 = 1;
pub(crate) const CANDIDATE: u8 = 2;
pub(crate) const ODD: u8 = 3;
/// The canary of [`Rig::probing`].
pub(crate) const CANARY: u64 = 3;

pub(crate) fn blob(content: u8) -> Blob {
    Blob { digest: Digest([content; 32]), bytes: u64::from(content) }
}

pub(crate) fn manifest(version: u8) -> Manifest {
    let files = [("transformer/turbo.safetensors", version), ("vae/model.safetensors", 200)];
    let files = files.map(|(path, content)| (path.to_owned(), blob(content)));
    Manifest::new("z-image-turbo", files).expect("the paths are valid")
}

pub(crate) fn report(node: u64, own: u8) -> RegistryChange {
    let models = NodeModels { own: Some(manifest(own)), ..NodeModels::default() };
    RegistryChange::Report(NodeId(node), Some(models))
}

pub(crate) fn add(name: &str, version: u8, activates: bool) -> RegistryChange {
    RegistryChange::Add { name: name.to_owned(), manifest: manifest(version), activates }
}

pub(crate) fn plan(version: u8, share_percent: u32) -> RolloutPlan {
    let to = manifest(version).id();
    RolloutPlan { to, share_percent, soak_s: 60, manual: false, reverts: false, request_id: 1 }
}

pub(crate) fn probed(node: u64, version: u8, elapsed_ms: u64) -> RolloutStep {
    let (media_type, holders) = ("image/png".to_owned(), vec![NodeId(node)]);
    let image = ArtifactRef { digest: Digest([version; 32]), bytes: 9, media_type, holders };
    let run = ProbeRun { work: 4_096, images: vec![(image, elapsed_ms); PROBE_PROMPTS.len()] };
    RolloutStep::Probed(NodeId(node), manifest(version).id(), run)
}

pub(crate) fn abort() -> RolloutStep {
    let cause = RollbackCause::Requested;
    RolloutStep::Abort(Rollback { cause, node: None, detail: String::new() })
}

pub(crate) fn refused(why: RegistryRefusal) -> Reply {
    Reply::Refused(why.into())
}

#[derive(Clone)]
pub(crate) struct Rig {
    pub(crate) state: State,
}

impl Rig {
    /// Three nodes that have loaded the stable version and reported nothing.
    pub(crate) fn at_level(level: u32) -> Rig {
        let mut rig = Rig { state: State::new() };
        rig.run(&format!("raise {level}"));
        (1..=3).for_each(|node| rig.load(node, STABLE));
        rig
    }

    /// The stable version is active, and the candidate is registered as `new`.
    pub(crate) fn serving() -> Rig {
        let mut rig = Rig::at_level(8);
        (1..=3).for_each(|node| rig.accept(report(node, STABLE)));
        rig.accept(add("new", CANDIDATE, false));
        rig
    }

    /// The canary took 1 s for each probe of the stable version, and has loaded the candidate.
    pub(crate) fn probing(share_percent: u32) -> Rig {
        let mut rig = Rig::serving();
        rig.accept(RegistryChange::Start(plan(CANDIDATE, share_percent)));
        rig.step(RolloutStep::ChooseCanary(NodeId(CANARY)));
        rig.step(probed(CANARY, STABLE, 1_000));
        rig.load(CANARY, CANDIDATE);
        rig
    }

    /// The rollout is in its canary phase.
    pub(crate) fn canary(share_percent: u32) -> Rig {
        let mut rig = Rig::probing(share_percent);
        rig.step(probed(CANARY, CANDIDATE, 1_000));
        rig
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Reply {
        let index = LogIndex(self.state.applied().0 + 1);
        apply_audited(&mut self.state, index, command)
    }

    /// Applies a line of a story, which must not be refused.
    #[track_caller]
    pub(crate) fn run(&mut self, line: &str) {
        let reply = self.apply(&command(line));
        assert!(!matches!(reply, Reply::Refused(_)), "{line}: {reply:?}");
    }

    pub(crate) fn change(&mut self, change: RegistryChange) -> Reply {
        self.apply(&Command::registry(change, 7))
    }

    #[track_caller]
    pub(crate) fn accept(&mut self, change: RegistryChange) {
        assert_eq!(self.change(change), Reply::Done);
    }

    pub(crate) fn advance(&mut self, step: RolloutStep) -> Reply {
        self.change(RegistryChange::Advance(self.rollout().number, step))
    }

    #[track_caller]
    pub(crate) fn step(&mut self, step: RolloutStep) {
        assert_eq!(self.advance(step), Reply::Done);
    }

    /// Registers a node with a version and 4 slots.
    pub(crate) fn load(&mut self, node: u64, version: u8) {
        self.run(&format!("register n{node} slots=4 model={}", manifest(version).label()));
    }

    pub(crate) fn submit_for(&mut self, job: u128, version: u8) -> Reply {
        let Command::Submit(submit) = command(&format!("submit j{job}")) else { unreachable!() };
        let model = Some(manifest(version).label().clone());
        self.apply(&Command::Submit(Submit { model, ..submit }))
    }

    pub(crate) fn assign(&mut self, job: u128, node: u64) -> Reply {
        self.apply(&command(&format!("assign j{job} n{node}")))
    }

    /// Leases a job to a node, and ends the lease with `complete` or `fail` and their options.
    #[track_caller]
    pub(crate) fn attempt(&mut self, job: u128, node: u64, verb: &str, options: &str) {
        self.run(&format!("assign j{job} n{node}"));
        self.end(job, verb, options);
    }

    #[track_caller]
    pub(crate) fn end(&mut self, job: u128, verb: &str, options: &str) {
        let token = self.job(job).last_token.expect("it was leased");
        self.run(&format!("{verb} j{job} token={token} {options}"));
    }

    /// Returns the jobs and nodes that the scheduler would pair, if these nodes are alive.
    pub(crate) fn placed(&self, alive: &[u64]) -> Vec<(u128, u64)> {
        let assigns = place(&self.state, &alive.iter().copied().map(NodeId).collect(), 100);
        assigns.iter().map(|assign| (assign.job.0, assign.node.0)).collect()
    }

    pub(crate) fn job(&self, job: u128) -> &Job {
        self.state.job(JobId(job)).expect("it was submitted")
    }

    pub(crate) fn rollout(&self) -> &Rollout {
        self.state.registry().rollout.as_ref().expect("one was started")
    }

    pub(crate) fn is_active(&self, version: u8) -> bool {
        self.state.registry().active == Some(manifest(version).id())
    }
}
