//! A kernel that is ready to run, and its launch: block after block, and between two barriers warp after warp.

use std::array::from_fn;

use crate::memory::{self, Memory, UNWRITTEN};
use crate::ptx::{Program, Statement, without_comments};
use crate::warp::{Action, Instruction, LANES, Warp};
use crate::{arithmetic, collective};

pub(crate) struct Kernel {
    pub(crate) name: String,
    code: Vec<Instruction>,
    /// What each register holds at first.
    registers: Vec<u64>,
    /// The registers `%tid`, `%ntid`, `%ctaid` and `%nctaid` of each axis, where it reads them.
    positions: [[Option<usize>; 3]; 4],
    /// Offset and bytes of each.
    pub(crate) parameters: Vec<[usize; 2]>,
    local_bytes: usize,
}

impl Kernel {
    /// # Panics
    /// With all instructions that are not known.
    pub(crate) fn new(ptx: &str) -> Self {
        let text = without_comments(ptx);
        let program = Program::parse(&text);
        let (mut code, mut unknown) = (Vec::new(), Vec::new());
        for statement in &program.statements {
            match action(statement, &program) {
                Some(action) => code.push(Instruction { guard: statement.guard, action }),
                None => unknown.push(statement.text),
            }
        }
        assert!(unknown.is_empty(), "the simulated card does not know {unknown:#?}");
        let mut registers = vec![u64::MAX; program.registers.len()];
        program.constants().into_iter().for_each(|(at, value)| registers[at] = value);
        let positions = ["tid", "ntid", "ctaid", "nctaid"].map(|name| {
            ["x", "y", "z"].map(|axis| program.registers.get(&*format!("%{name}.{axis}")).copied())
        });
        let Program { name, parameters, local_bytes, .. } = program;
        Self { name: name.to_owned(), code, registers, positions, parameters, local_bytes }
    }

    /// Runs all blocks; `memory` has the parameters, and shared memory of the size that was asked for.
    pub(crate) fn launch(&self, grid: [usize; 3], block: [usize; 3], memory: &mut Memory) {
        let place = |at: usize, [x, y, _]: [usize; 3]| [at % x, at / x % y, at / x / y];
        let [tid, ntid, ctaid, nctaid] = self.positions;
        let threads: usize = block.iter().product();
        let warp = |first_thread| {
            let registers = self.registers.iter().map(|value| [*value; LANES]).collect();
            let mut warp = Warp { registers, first_thread, ..Warp::default() };
            tell(&mut warp, tid, |lane| place(first_thread + lane, block));
            tell(&mut warp, ntid, |_| block);
            tell(&mut warp, nctaid, |_| grid);
            warp
        };
        let mut warps: Vec<Warp> = (0..threads).step_by(LANES).map(warp).collect();
        memory.local = vec![vec![UNWRITTEN; self.local_bytes]; threads];
        for position in (0..grid.iter().product()).map(|number| place(number, grid)) {
            memory.shared.fill(UNWRITTEN);
            for warp in &mut warps {
                tell(warp, ctaid, |_| position);
                let missing = (warp.first_thread + LANES).saturating_sub(threads);
                warp.waiting.insert(0, u32::MAX >> missing);
            }
            while warps.iter().any(|warp| !warp.waiting.is_empty()) {
                warps.iter_mut().for_each(|warp| warp.run(&self.code, memory));
            }
        }
    }
}

fn action(statement: &Statement, program: &Program) -> Option<Action> {
    match statement.words[..] {
        ["ret" | "exit"] => Some(Action::Return),
        ["bra", ..] => {
            let label = statement.text.split_whitespace().last()?;
            program.labels.get(label).copied().map(Action::Branch)
        }
        ["bar" | "barrier", "sync"] => Some(Action::Barrier),
        ["ld" | "st", ..] => memory::access(statement).map(Action::Each),
        _ if statement.has("sync") => collective::effect(statement).map(Action::Together),
        _ => arithmetic::effect(statement).map(Action::Each),
    }
}

fn tell(warp: &mut Warp, registers: [Option<usize>; 3], of_lane: impl Fn(usize) -> [usize; 3]) {
    for (axis, register) in registers.into_iter().enumerate() {
        if let Some(register) = register {
            warp.registers[register] = from_fn(|lane| of_lane(lane)[axis] as u64);
        }
    }
}
