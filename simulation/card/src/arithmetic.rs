//! Instructions from registers to registers of the same lane. Each function gives none for one that it does not know.

use std::array::from_fn;
use std::cmp::Ordering::{Equal, Greater, Less};

use crate::memory::Space;
use crate::ptx::{Statement, Type};
use crate::warp::Effect;

pub(crate) fn effect(statement: &Statement) -> Option<Effect> {
    let (kind, space) = (*statement.types().first()?, Space::of(statement));
    match statement.words[0] {
        "mov" => moved(statement, kind),
        "selp" => map(statement, |[a, b, which]| if which & 1 == 1 { a } else { b }),
        "cvta" if statement.has("to") => map(statement, move |[a]| a ^ space.generic(0)),
        "cvta" => map(statement, move |[a]| space.generic(a)),
        "cvt" => converted(statement, kind, *statement.types().get(1)?),
        "setp" => compared(statement, kind),
        _ if matches!(kind, Type::F64 | Type::F16) => None,
        _ if kind.is_float() => real(statement, kind),
        _ => whole(statement, kind),
    }
}

/// The first operand becomes a function of the `N` others.
fn map<const N: usize>(
    statement: &Statement,
    function: impl Fn([u64; N]) -> u64 + Send + Sync + 'static,
) -> Option<Effect> {
    let registers = statement.operands.concat();
    let (to, from) = (registers[0], <[usize; N]>::try_from(&registers[1..]).ok()?);
    Some(Box::new(move |warp, _| {
        let from = from.map(|register| &warp.registers[register]);
        warp.set(to, from_fn(|lane| function(from.map(|values| values[lane]))));
    }))
}

/// Also packs and unpacks.
fn moved(statement: &Statement, kind: Type) -> Option<Effect> {
    let [to, from] = <[Vec<usize>; 2]>::try_from(statement.operands.clone()).ok()?;
    if to.len() == from.len() {
        return map(statement, |[a]| a);
    }
    let [to_bits, from_bits] = [&to, &from].map(|parts| kind.bits() / parts.len() as u32);
    Some(Box::new(move |warp, _| {
        let packed = from_fn(|lane| {
            let part = |at: &usize| Type::Unsigned(from_bits).whole(warp.registers[*at][lane]);
            from.iter().rev().fold(0, |packed, at| packed << from_bits | part(at)) as u64
        });
        for (part, register) in (0..).zip(&to) {
            warp.set(*register, packed.map(|packed| packed >> (part * to_bits)));
        }
    }))
}

fn converted(statement: &Statement, to: Type, from: Type) -> Option<Effect> {
    let round: fn(f32) -> f32 = match statement.words[1] {
        "rni" => f32::round_ties_even,
        "rzi" => f32::trunc,
        "rmi" => f32::floor,
        "rpi" => f32::ceil,
        "sat" if to.is_float() => |a| if a > 0.0 { a.min(1.0) } else { 0.0 },
        // By which cards before Hopper make BF16 of a whole number.
        "rz" | "rm" | "rp" if to == Type::F32 && !from.is_float() => {
            let (up, down) = (statement.has("rp"), statement.has("rm"));
            return map(statement, move |[a]| {
                let exact = from.whole(a) as f64;
                to.rounded(if up || !down && exact < 0.0 { -below(-exact) } else { below(exact) })
            });
        }
        "sat" | "rz" | "rm" | "rp" => return None,
        _ => |a| a,
    };
    let float = move |a| to.rounded(round(from.real(a)));
    match (to, from.is_float()) {
        (Type::Bf16x2, true) => map(statement, move |[high, low]| float(high) << 16 | float(low)),
        (Type::Signed(32), true) => map(statement, move |[a]| round(from.real(a)) as i32 as u64),
        (Type::Unsigned(32), true) => {
            map(statement, move |[a]| (round(from.real(a)) as u32).into())
        }
        (Type::F32 | Type::F64 | Type::Bf16, true) => map(statement, move |[a]| float(a)),
        (Type::F32 | Type::Bf16, _) => map(statement, move |[a]| to.rounded(from.whole(a) as f32)),
        (Type::Signed(_) | Type::Unsigned(_), false) => {
            map(statement, move |[a]| to.whole(from.whole(a) as u64) as u64)
        }
        _ => None,
    }
}

fn compared(statement: &Statement, kind: Type) -> Option<Effect> {
    let name = statement.words[1];
    let unordered = name.ends_with('u') || name == "nan";
    let orders: &[_] = match name.trim_end_matches('u') {
        "eq" => &[Equal],
        "ne" => &[Less, Greater],
        "lt" => &[Less],
        "le" => &[Less, Equal],
        "gt" => &[Greater],
        "ge" => &[Greater, Equal],
        "num" => &[Less, Equal, Greater],
        "nan" => &[],
        _ => return None,
    };
    map(statement, move |[a, b]| {
        let order = match kind.is_float() {
            true => kind.real(a).partial_cmp(&kind.real(b)),
            false => Some(kind.whole(a).cmp(&kind.whole(b))),
        };
        order.map_or(unordered, |order| orders.contains(&order)).into()
    })
}

fn whole(statement: &Statement, kind: Type) -> Option<Effect> {
    let of = move |a| kind.whole(a);
    let shift = if statement.has("hi") { kind.bits() } else { 0 };
    let product = move |a, b| (of(a).wrapping_mul(of(b)) >> shift) as u64;
    let ones = |count: u64| !u64::MAX.unbounded_shl(u32::from(count as u8));
    match statement.words[0] {
        _ if statement.has("sat") || statement.has("cc") => None,
        "add" => map(statement, |[a, b]| a.wrapping_add(b)),
        "sub" => map(statement, |[a, b]| a.wrapping_sub(b)),
        "neg" => map(statement, |[a]| a.wrapping_neg()),
        "mul" => map(statement, move |[a, b]| product(a, b)),
        "mad" => map(statement, move |[a, b, c]| product(a, b).wrapping_add(c)),
        "div" => map(statement, move |[a, b]| of(a).checked_div(of(b)).unwrap_or(-1) as u64),
        "rem" => map(statement, move |[a, b]| of(a).checked_rem(of(b)).unwrap_or(-1) as u64),
        "min" => map(statement, move |[a, b]| of(a).min(of(b)) as u64),
        "max" => map(statement, move |[a, b]| of(a).max(of(b)) as u64),
        "and" => map(statement, |[a, b]| a & b),
        "or" => map(statement, |[a, b]| a | b),
        "xor" => map(statement, |[a, b]| a ^ b),
        "not" => map(statement, |[a]| !a),
        "shl" => map(statement, |[a, by]| a.unbounded_shl(by as u32)),
        "shr" => map(statement, move |[a, by]| of(a).unbounded_shr(by as u32) as u64),
        "bfe" if matches!(kind, Type::Unsigned(_)) => {
            map(statement, move |[a, at, count]| (of(a) >> (at % 64)) as u64 & ones(count))
        }
        "bfi" => map(statement, move |[field, a, at, count]| {
            a & !(ones(count) << (at % 64)) | (field & ones(count)) << (at % 64)
        }),
        "prmt" if statement.words.len() == 2 => map(statement, |[low, high, choice]| {
            let bytes = (high << 32 | u64::from(low as u32)).to_le_bytes();
            let chosen = [0, 4, 8, 12].map(|at| match (choice >> at & 15) as usize {
                byte @ ..8 => bytes[byte],
                sign => (bytes[sign - 8].cast_signed() >> 7).cast_unsigned(),
            });
            u32::from_le_bytes(chosen).into()
        }),
        _ => None,
    }
}

fn real(statement: &Statement, kind: Type) -> Option<Effect> {
    match statement.words[0] {
        // By which the exponential finds its power of two.
        "fma" if statement.has("rm") => {
            map_real(statement, kind, |[a, b, c]| below(f64::from(a) * f64::from(b) + f64::from(c)))
        }
        _ if ["rz", "rm", "rp", "sat", "NaN"].iter().any(|word| statement.has(word)) => None,
        "add" => map_real(statement, kind, |[a, b]| a + b),
        "sub" => map_real(statement, kind, |[a, b]| a - b),
        "mul" => map_real(statement, kind, |[a, b]| a * b),
        "div" => map_real(statement, kind, |[a, b]| a / b),
        "fma" => map_real(statement, kind, |[a, b, c]| a.mul_add(b, c)),
        "min" => map_real(statement, kind, |[a, b]| a.min(b)),
        "max" => map_real(statement, kind, |[a, b]| a.max(b)),
        "copysign" => map_real(statement, kind, |[sign, a]| a.copysign(sign)),
        "neg" => map_real(statement, kind, |[a]| -a),
        "abs" => map_real(statement, kind, |[a]| a.abs()),
        "rcp" => map_real(statement, kind, |[a]| a.recip()),
        "sqrt" => map_real(statement, kind, |[a]| a.sqrt()),
        "ex2" => map_real(statement, kind, |[a]| a.exp2()),
        "tanh" => map_real(statement, kind, |[a]| a.tanh()),
        _ => None,
    }
}

fn map_real<const N: usize>(
    statement: &Statement,
    kind: Type,
    function: impl Fn([f32; N]) -> f32 + Send + Sync + 'static,
) -> Option<Effect> {
    let one = move |kind: Type, from: [u64; N]| kind.rounded(function(from.map(|a| kind.real(a))));
    match kind {
        Type::F32 => map(statement, move |from| one(Type::F32, from)),
        _ => map(statement, move |from| one(kind, from.map(|a| a >> 16)) << 16 | one(kind, from)),
    }
}

/// Rounds towards minus infinity.
fn below(exact: f64) -> f32 {
    let nearest = exact as f32;
    if f64::from(nearest) > exact { nearest.next_down() } else { nearest }
}
