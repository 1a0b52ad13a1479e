//! The text of a kernel, as statements whose operands are all registers: a number is one that never changes.

use std::collections::HashMap;

/// One kernel, read.
#[derive(Default)]
pub(crate) struct Program<'a> {
    pub(crate) name: &'a str,
    pub(crate) statements: Vec<Statement<'a>>,
    /// The statement that follows each.
    pub(crate) labels: HashMap<&'a str, usize>,
    pub(crate) registers: HashMap<&'a str, usize>,
    /// Where each variable begins in its state space.
    variables: HashMap<&'a str, u64>,
    /// Offset and bytes of each.
    pub(crate) parameters: Vec<[usize; 2]>,
    /// Of one thread.
    pub(crate) local_bytes: usize,
}

/// `@guard word.word… operand, operand…;`
pub(crate) struct Statement<'a> {
    pub(crate) text: &'a str,
    /// A predicate, and the value with which a thread takes part.
    pub(crate) guard: Option<(usize, bool)>,
    pub(crate) words: Vec<&'a str>,
    /// Each has several registers where it is a vector `{a, b}`, an address `[a+b]` or a pair `a|b`.
    pub(crate) operands: Vec<Vec<usize>>,
}

/// What the bits of a register mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Unsigned(u32),
    Signed(u32),
    F32,
    /// Of constants alone: nothing is computed in it, and it is as exact as F32.
    F64,
    /// Only converted to F32.
    F16,
    Bf16,
    Bf16x2,
}

impl<'a> Program<'a> {
    /// Reads a module of one kernel, which went through [`without_comments`].
    pub(crate) fn parse(text: &'a str) -> Self {
        let (_, entry) = text.split_once(".entry").expect("a module has a kernel");
        let (head, body) = entry.split_once('{').expect("a kernel has a body");
        let name = head.split('(').next().unwrap_or_default().trim();
        let mut program = Self { name, ..Self::default() };
        program.variables.insert("dynamic_shared_mem", 0);
        let parameters = head.split(['(', ')']).nth(1).expect("a kernel has parameters");
        for declaration in parameters.split(',') {
            let end = program.parameters.last().map_or(0, |[offset, bytes]| offset + bytes);
            let place = program.declare(declaration, end);
            program.parameters.push(place);
        }
        // Scopes only hide names of registers, which no scope reads before it has written them.
        let bare = |text: &'a str| text.trim_start_matches([' ', '\t', '\n', '{', '}']);
        for mut text in body.split(';').map(bare) {
            while let Some((label, rest)) = text.split_once(':').filter(|_| text.starts_with('$')) {
                program.labels.insert(label, program.statements.len());
                text = bare(rest);
            }
            if text.starts_with(".local") {
                program.local_bytes = program.declare(text, program.local_bytes).iter().sum();
            } else if !text.is_empty() && !text.starts_with('.') {
                let statement = program.statement(text);
                program.statements.push(statement);
            }
        }
        program
    }

    /// Registers that are numbers or addresses of variables, and their values.
    pub(crate) fn constants(&self) -> Vec<(usize, u64)> {
        let value = |name: &str| self.variables.get(name).copied().or_else(|| number(name));
        self.registers.iter().filter_map(|(name, at)| Some((*at, value(name)?))).collect()
    }

    /// Places `.param .u64 name` or `.local .align 8 .b8 name[24]` behind `end`; returns its offset and bytes.
    fn declare(&mut self, declaration: &'a str, end: usize) -> [usize; 2] {
        let kind = declaration.split(['.', ' ', '\t']).find_map(Type::parse).expect("a type");
        let last = declaration.split_whitespace().last().expect("a name");
        let (name, count) = last.trim_end_matches(']').split_once('[').unwrap_or((last, "1"));
        let offset = end.next_multiple_of(32);
        self.variables.insert(name, offset as u64);
        [offset, kind.bits() as usize / 8 * count.parse::<usize>().expect("a length")]
    }

    fn statement(&mut self, text: &'a str) -> Statement<'a> {
        let word = |text: &'a str| text.trim().split_once([' ', '\t']).unwrap_or((text.trim(), ""));
        let (mut name, mut rest) = word(text);
        let guard = name.strip_prefix('@').map(|guard| {
            (name, rest) = word(rest);
            (self.register(guard.trim_start_matches('!')), !guard.starts_with('!'))
        });
        let mut is_inside = false;
        let operands = rest.split(|c| {
            is_inside = c == '{' || is_inside && c != '}';
            c == ',' && !is_inside
        });
        let operands = operands.map(|operand| {
            let names = operand.split(['{', '}', '[', ']', ',', '+', '|']).map(str::trim);
            names.filter(|name| !name.is_empty()).map(|name| self.register(name)).collect()
        });
        Statement { text, guard, words: name.split('.').collect(), operands: operands.collect() }
    }

    fn register(&mut self, name: &'a str) -> usize {
        let next = self.registers.len();
        *self.registers.entry(name).or_insert(next)
    }
}

impl Statement<'_> {
    pub(crate) fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    /// The types among its words, in order.
    pub(crate) fn types(&self) -> Vec<Type> {
        self.words.iter().copied().filter_map(Type::parse).collect()
    }
}

impl Type {
    fn parse(word: &str) -> Option<Self> {
        match word {
            "pred" => Some(Self::Unsigned(1)),
            "f32" => Some(Self::F32),
            "f64" => Some(Self::F64),
            "f16" => Some(Self::F16),
            "bf16" => Some(Self::Bf16),
            "bf16x2" => Some(Self::Bf16x2),
            _ if word.starts_with('s') => word[1..].parse().ok().map(Self::Signed),
            _ => word.strip_prefix(['u', 'b'])?.parse().ok().map(Self::Unsigned),
        }
    }

    pub(crate) fn bits(self) -> u32 {
        match self {
            Self::Unsigned(bits) | Self::Signed(bits) => bits,
            Self::F32 | Self::Bf16x2 => 32,
            Self::F64 => 64,
            Self::F16 | Self::Bf16 => 16,
        }
    }

    pub(crate) fn is_float(self) -> bool {
        !matches!(self, Self::Unsigned(_) | Self::Signed(_))
    }

    /// The whole number in a register; what lies above the type's bits means nothing.
    #[inline]
    pub(crate) fn whole(self, register: u64) -> i128 {
        let above = 64 - self.bits();
        match self {
            Self::Signed(_) => ((register << above).cast_signed() >> above).into(),
            _ => (register << above >> above).into(),
        }
    }

    /// The floating-point number in a register; the lower one of a pair.
    #[inline]
    pub(crate) fn real(self, register: u64) -> f32 {
        match self {
            Self::F32 => f32::from_bits(register as u32),
            Self::F64 => f64::from_bits(register) as f32,
            Self::F16 => half::f16::from_bits(register as u16).to_f32(),
            _ => f32::from_bits((register << 16) as u32),
        }
    }

    /// The inverse of [`Self::real`], to the nearest.
    #[inline]
    pub(crate) fn rounded(self, value: f32) -> u64 {
        match self {
            Self::F32 => value.to_bits().into(),
            Self::F64 => f64::from(value).to_bits(),
            _ => half::bf16::from_f32(value).to_bits().into(),
        }
    }
}

/// The text without comments and without what is there for a debugger.
pub(crate) fn without_comments(text: &str) -> String {
    let lines = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    let lines = lines.take_while(|line| !line.trim_start().starts_with(".section"));
    let is_code = |line: &&str| !matches!(line.split_whitespace().next(), Some(".loc" | ".file"));
    lines.filter(is_code).collect::<Vec<_>>().join("\n")
}

fn number(text: &str) -> Option<u64> {
    let text = text.trim_end_matches('U');
    match text.split_at_checked(2) {
        Some(("0x" | "0f" | "0F" | "0d", digits)) => u64::from_str_radix(digits, 16).ok(),
        _ if text == "WARP_SZ" => Some(32),
        _ => text.parse::<i128>().ok().map(|number| number as u64),
    }
}
