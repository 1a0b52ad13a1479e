//! The perfect log: one state, one order, nothing lost once it is in.

use super::event::Proposal;
use super::plant;
use super::scene::Scene;
use crate::applied;
use crate::checkers::audit;
use crate::differences;
use crate::history::Fact;
use crate::operations::Call;
use atelier_ports::view::View;
use atelier_state::{Command, LogIndex, Reply, State};

/// The applied log.
pub(crate) struct Ledger {
    state: State,
    audits: bool,
    // What each command changed, by its record; none where nobody asks.
    differences: Option<Vec<(usize, String)>>,
}

impl Ledger {
    pub(crate) fn new(audits: bool) -> Ledger {
        Ledger { state: State::new(), audits, differences: None }
    }

    pub(crate) fn tell_differences(&mut self) {
        self.differences = Some(Vec::new());
    }

    pub(crate) fn differences(&mut self) -> Vec<(usize, String)> {
        self.differences.take().unwrap_or_default()
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn view(&self) -> View {
        View { state: self.state.clone(), applied: self.state.applied() }
    }

    /// Applies proposals as one entry. Returns its index, and the replies to each proposal.
    pub(crate) fn append(
        &mut self,
        scene: &mut Scene,
        proposals: &[Proposal],
    ) -> (u64, Vec<Vec<Reply>>) {
        let index = LogIndex(self.state.applied().0 + 1);
        let mut replies = Vec::new();
        for proposal in proposals {
            let each = proposal.commands.iter().map(|command| self.apply(scene, index, command));
            let each: Vec<Reply> = each.collect();
            let applied: Vec<_> = proposal.commands.iter().zip(&each).collect();
            let (now_ms, Scene { diary, names, .. }) = (scene.now_ms(), &mut *scene);
            diary.apply(now_ms, names, (proposal.id, index.0), &applied);
            replies.push(each);
        }
        (index.0, replies)
    }

    fn apply(&mut self, scene: &mut Scene, index: LogIndex, command: &Command) -> Reply {
        let before = self.state.clone();
        let reply = plant::apply(&mut self.state, index, command, scene.plant);
        let around = (&before, &self.state);
        let facts = applied::facts(&scene.names, index.0, (command, &reply), around);
        for (place, fact) in facts.into_iter().enumerate() {
            let besides = match &fact {
                Fact::LeaseLost { job, token } => Some((*job, Call::Lose { token: *token })),
                Fact::Forgotten { job, .. } => Some((*job, Call::Forget)),
                _ => None,
            };
            if let Some(besides) = besides {
                let now_ms = scene.now_ms();
                scene.diary.tell(now_ms, index.0, besides);
            }
            scene.note(fact);
            if place == 0 {
                self.tell_difference(scene, &before);
            }
        }
        if self.audits
            && let Err(detail) = audit::check(&before, command, &reply, &self.state)
        {
            scene.journal.accuse("audit", scene.names.told(&detail));
        }
        reply
    }

    /// Keeps what the command of the newest record has changed, where anybody asks.
    fn tell_difference(&mut self, scene: &Scene, before: &State) {
        if let Some(told) = &mut self.differences {
            let record = scene.journal.last();
            let lines =
                differences::between(before, &self.state, |job| scene.names.number(job).into());
            told.extend(lines.into_iter().map(|line| (record, line)));
        }
    }

    /// Passes the state through a snapshot, as a peer does that starts anew and comes to lead.
    pub(crate) fn restore(&mut self, scene: &mut Scene) {
        self.note_order(scene, false);
        let mut snapshot = self.state.to_snapshot();
        plant::spoil(&mut snapshot, scene.plant);
        match State::from_snapshot(snapshot) {
            Ok(state) => self.state = state,
            Err(error) => scene.journal.accuse("audit", error.to_string()),
        }
        self.note_order(scene, true);
    }

    fn note_order(&self, scene: &mut Scene, restored: bool) {
        let jobs = self.state.queued().map(|(job, _)| scene.names.number(*job)).collect();
        let delayed = self.state.delayed().map(|(job, _)| scene.names.number(job)).collect();
        scene.note(Fact::Order { restored, jobs, delayed });
    }

    /// Notes how every job stands.
    pub(crate) fn note_final(&self, scene: &mut Scene) {
        let finals = applied::finals(&scene.names, &self.state);
        finals.into_iter().for_each(|fact| scene.note(fact));
    }
}
