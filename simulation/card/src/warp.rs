//! Thirty-two threads that take each instruction together, as far as their branches let them.

use std::collections::BTreeMap;

use crate::memory::Memory;

pub(crate) const LANES: usize = 32;

/// What an instruction does to the active lanes.
pub(crate) type Effect = Box<dyn Fn(&mut Warp, &mut Memory) + Send + Sync>;

pub(crate) struct Instruction {
    pub(crate) guard: Option<(usize, bool)>,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    /// Each lane by itself.
    Each(Effect),
    /// Once all lanes that live have come here.
    Together(Effect),
    Branch(usize),
    /// Until the other warps of the block have come to one too.
    Barrier,
    Return,
}

#[derive(Clone, Default)]
pub(crate) struct Warp {
    pub(crate) registers: Vec<[u64; LANES]>,
    /// Its lane 0 among the threads of the block.
    pub(crate) first_thread: usize,
    /// A bit for each lane that takes the present instruction.
    pub(crate) active: u32,
    /// The lanes that stand before an instruction, by its number.
    pub(crate) waiting: BTreeMap<usize, u32>,
}

impl Warp {
    /// Runs to the next barrier or to its end. Lanes that are behind go first, so that they meet the others again.
    pub(crate) fn run(&mut self, code: &[Instruction], memory: &mut Memory) {
        let needs_all =
            |at: usize| matches!(code[at].action, Action::Together(_) | Action::Barrier);
        while !self.waiting.is_empty() {
            let is_whole = self.waiting.len() == 1;
            let next = self.waiting.iter().find(|(at, _)| is_whole || !needs_all(**at));
            let (&(mut at), &(mut lanes)) = next.expect("the lanes of a warp wait for each other");
            self.waiting.remove(&at);
            loop {
                let Instruction { guard, action } = &code[at];
                self.active = guard.map_or(lanes, |(at, value)| lanes & self.lanes_with(at, value));
                at += 1;
                match action {
                    _ if self.active == 0 => {}
                    Action::Each(effect) | Action::Together(effect) => effect(self, memory),
                    Action::Barrier => return self.wait(at, lanes),
                    Action::Branch(to) => {
                        self.wait(*to, self.active);
                        lanes &= !self.active;
                        break;
                    }
                    Action::Return => {
                        lanes &= !self.active;
                        break;
                    }
                }
                if !is_whole && (needs_all(at) || self.waiting.contains_key(&at)) {
                    break;
                }
            }
            self.wait(at, lanes);
        }
    }

    /// The active ones.
    pub(crate) fn lanes(&self) -> impl Iterator<Item = usize> + use<> {
        let active = self.active;
        (0..LANES).filter(move |lane| active >> lane & 1 == 1)
    }

    /// Writes a register of the active lanes.
    #[inline]
    pub(crate) fn set(&mut self, register: usize, values: [u64; LANES]) {
        match self.active {
            u32::MAX => self.registers[register] = values,
            _ => self.lanes().for_each(|lane| self.registers[register][lane] = values[lane]),
        }
    }

    /// What `[a+b]` is for a lane.
    pub(crate) fn address(&self, operand: &[usize], lane: usize) -> u64 {
        operand.iter().fold(0, |sum, register| sum.wrapping_add(self.registers[*register][lane]))
    }

    /// Those in which a predicate has a value.
    fn lanes_with(&self, predicate: usize, value: bool) -> u32 {
        let lanes = self.registers[predicate].iter().rev();
        let set = lanes.fold(0, |set, bit| set << 1 | *bit as u32 & 1);
        if value { set } else { !set }
    }

    fn wait(&mut self, at: usize, lanes: u32) {
        if lanes != 0 {
            *self.waiting.entry(at).or_default() |= lanes;
        }
    }
}
