//! Instructions of a whole warp: shuffles, and the tensor cores with BF16 factors and F32 sums.
//!
//! Each function gives none for one that it does not know.

use std::array::from_fn;

use crate::memory::{Space, read, write};
use crate::ptx::{Statement, Type};
use crate::warp::{Effect, LANES, Warp};

/// A matrix that is spread over the registers of all lanes.
struct Fragment {
    registers: Vec<usize>,
    kind: Type,
    /// Row and column of each value: lane by lane, register by register, the lower half first.
    places: Vec<[usize; 2]>,
    columns: usize,
}

pub(crate) fn effect(statement: &Statement) -> Option<Effect> {
    match statement.words[..] {
        ["bar", "warp", "sync"] => Some(Box::new(|_, _| {})),
        ["shfl", "sync", mode, "b32"] => shuffle(statement, mode),
        ["ldmatrix", "sync", "aligned", "m8n8", .., "b16"] => Some(load_matrices(statement)),
        ["stmatrix", "sync", "aligned", "m8n8", _, _, "b16"] => Some(store_matrices(statement)),
        ["mma", .., "m16n8k16", "row", "col", "f32", "bf16", "bf16", "f32"]
        | ["wmma", "mma", .., "f32", "bf16", "bf16", "f32"] => multiply(statement),
        ["wmma", "load" | "store", role, .., "bf16" | "f32"] => move_fragment(statement, role),
        _ => None,
    }
}

fn shuffle(statement: &Statement, mode: &str) -> Option<Effect> {
    let source: fn(usize, usize) -> usize = match mode {
        "bfly" => |lane, mask| lane ^ mask,
        "idx" => |_, lane| lane,
        _ => return None,
    };
    let [to, from, by, bounds] = from_fn(|i| statement.operands[i][0]);
    Some(Box::new(move |warp, _| {
        assert_eq!(warp.registers[bounds][0] as u32, 31, "a shuffle within a part of a warp");
        let (from, by) = (warp.registers[from], warp.registers[by]);
        warp.set(to, from_fn(|lane| from[source(lane, by[lane] as usize % LANES)]));
    }))
}

/// Eight lanes name the rows of an 8×8 matrix; four lanes get two values each of a row, or of a column.
fn load_matrices(statement: &Statement) -> Effect {
    let (space, transposes) = (Space::of(statement), statement.has("trans"));
    let [registers, address] = from_fn(|i| statement.operands[i].clone());
    Box::new(move |warp, memory| {
        let rows: [u64; LANES] = from_fn(|lane| space.generic(warp.address(&address, lane)));
        for (register, rows) in registers.iter().zip(rows.chunks(8)) {
            let mut value = |lane: usize, half: usize| {
                let (a, b) = (lane / 4, lane % 4 * 2 + half);
                let (row, column) = if transposes { (b, a) } else { (a, b) };
                read(&memory.aligned(rows[row], 16, 0)[2 * column..][..2])
            };
            warp.set(*register, from_fn(|lane| value(lane, 1) << 16 | value(lane, 0)));
        }
    })
}

/// The inverse of [`load_matrices`], by rows.
fn store_matrices(statement: &Statement) -> Effect {
    let [address, registers] = from_fn(|i| statement.operands[i].clone());
    Box::new(move |warp, memory| {
        for (matrix, register) in registers.iter().enumerate() {
            for (lane, pair) in warp.registers[*register].iter().enumerate() {
                let row = Space::Shared.generic(warp.address(&address, 8 * matrix + lane / 4));
                write(&mut memory.aligned(row, 16, 0)[lane % 4 * 4..][..4], *pair);
            }
        }
    })
}

/// `d = a · b + c`
fn multiply(statement: &Statement) -> Option<Effect> {
    let [d, a, b, c] = from_fn(|i| Fragment::new(statement, i, ["d", "a", "b", "c"][i]));
    let [d, a, b, c] = [d?, a?, b?, c?];
    Some(Box::new(move |warp, _| {
        assert_eq!(warp.active, u32::MAX, "tensor cores need all lanes");
        let [left, right, mut sums] = [&a, &b, &c].map(|fragment| fragment.gather(warp));
        for (sums, left) in sums.chunks_mut(c.columns).zip(left.chunks(a.columns)) {
            for (factor, right) in left.iter().zip(right.chunks(b.columns)) {
                sums.iter_mut().zip(right).for_each(|(sum, value)| *sum += factor * value);
            }
        }
        d.scatter(warp, |[row, column]| d.kind.rounded(sums[row * d.columns + column]));
    }))
}

/// `wmma.load` and `wmma.store`.
fn move_fragment(statement: &Statement, role: &str) -> Option<Effect> {
    let (space, stores, by_rows) = (Space::of(statement), role == "d", statement.has("row"));
    let fragment = Fragment::new(statement, usize::from(stores), role)?;
    let address = statement.operands[usize::from(!stores)].clone();
    let (stride, size) = (statement.operands.get(2)?[0], fragment.kind.bits() as usize / 8);
    Some(Box::new(move |warp, memory| {
        let first = space.generic(warp.address(&address, 0));
        let stride = warp.registers[stride][0] as u32 as usize * size;
        assert!((first as usize | stride).is_multiple_of(16), "misaligned: a matrix at {first:#x}");
        let [down, right] = if by_rows { [stride, size] } else { [size, stride] };
        let at = |[row, column]: [usize; 2]| first + (row * down + column * right) as u64;
        match stores {
            true => {
                fragment.visit(warp, |place, value| write(memory.at(at(place), size, 0), value))
            }
            false => fragment.scatter(warp, |place| read(memory.at(at(place), size, 0))),
        }
    }))
}

impl Fragment {
    /// That of an operand, which is `a`, `b`, `c` or `d` of a product.
    fn new(statement: &Statement, operand: usize, role: &str) -> Option<Self> {
        let shape = statement.words.iter().find(|word| word.ends_with("k16"))?;
        let sizes: Vec<usize> = shape.split(['m', 'n', 'k']).flat_map(str::parse).collect();
        let (kind, rows, columns) = match role {
            "a" => (Type::Bf16, sizes[0], sizes[2]),
            "b" => (Type::Bf16, sizes[2], sizes[1]),
            _ => (Type::F32, sizes[0], sizes[1]),
        };
        let each = rows * columns / LANES;
        let place = |at: usize| {
            let (lane, i) = (at / each, at % each);
            let (group, within) = (lane / 4, lane % 4 * 2 + i % 2);
            match role {
                // Theirs is not specified, so any will do.
                _ if statement.has("wmma") => [at / columns, at % columns],
                "b" => [within + i / 2 * 8, group],
                _ => [group + i / 2 % 2 * 8, within + i / 4 * 8],
            }
        };
        let registers = statement.operands[operand].clone();
        Some(Self { registers, kind, places: (0..rows * columns).map(place).collect(), columns })
    }

    /// Its values, row by row.
    fn gather(&self, warp: &Warp) -> Vec<f32> {
        let mut values = vec![0.0; self.places.len()];
        self.visit(warp, |[row, column], value| {
            values[row * self.columns + column] = self.kind.real(value);
        });
        values
    }

    fn visit(&self, warp: &Warp, mut see: impl FnMut([usize; 2], u64)) {
        self.each_register(|register, lane, places| {
            for (half, place) in places.iter().enumerate() {
                see(*place, warp.registers[register][lane] >> (16 * half));
            }
        });
    }

    fn scatter(&self, warp: &mut Warp, mut value: impl FnMut([usize; 2]) -> u64) {
        self.each_register(|register, lane, places| {
            let packed = places.iter().rev().fold(0, |packed, place| packed << 16 | value(*place));
            warp.registers[register][lane] = packed;
        });
    }

    fn each_register(&self, mut work: impl FnMut(usize, usize, &[[usize; 2]])) {
        let mut places = self.places.chunks(32 / self.kind.bits() as usize);
        for lane in 0..LANES {
            for (register, places) in self.registers.iter().zip(&mut places) {
                work(*register, lane, places);
            }
        }
    }
}
