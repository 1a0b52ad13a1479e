//! The state spaces, and the instructions that load and store.
//!
//! A generic address has its space, or the number of its global allocation, above [`OFFSET_BITS`].

use crate::ptx::Statement;
use crate::warp::Effect;

pub(crate) const OFFSET_BITS: u32 = 40;
/// What memory holds that nobody has written: NaN in every type.
pub(crate) const UNWRITTEN: u8 = 0xFF;
/// The number of the first global allocation.
pub(crate) const GLOBAL: usize = 4;

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) global: Vec<Vec<u8>>,
    /// Of the block that runs.
    pub(crate) shared: Vec<u8>,
    /// Of each of its threads.
    pub(crate) local: Vec<Vec<u8>>,
    pub(crate) parameters: Vec<u8>,
}

#[derive(Clone, Copy)]
pub(crate) enum Space {
    Generic = 0,
    Shared = 1,
    Local = 2,
    Parameters = 3,
}

impl Memory {
    /// Bytes from a generic address on, as a thread sees them.
    pub(crate) fn at(&mut self, address: u64, bytes: usize, thread: usize) -> &mut [u8] {
        let region = match (address >> OFFSET_BITS) as usize {
            0 => None,
            1 => Some(&mut self.shared),
            2 => Some(&mut self.local[thread]),
            3 => Some(&mut self.parameters),
            number => self.global.get_mut(number - GLOBAL),
        };
        let offset = (address % (1 << OFFSET_BITS)) as usize;
        let found = region.and_then(|region| region.get_mut(offset..offset + bytes));
        found.unwrap_or_else(|| panic!("illegal address: {bytes} bytes at {address:#x}"))
    }

    /// Bytes of global memory, for reading.
    pub(crate) fn global_at(&self, address: u64, bytes: usize) -> &[u8] {
        let number = ((address >> OFFSET_BITS) as usize).checked_sub(GLOBAL);
        let offset = (address % (1 << OFFSET_BITS)) as usize;
        let found = number.and_then(|number| self.global.get(number)?.get(offset..offset + bytes));
        found.unwrap_or_else(|| panic!("illegal address: {bytes} bytes at {address:#x}"))
    }

    /// As [`Self::at`], for one access, which must begin at a multiple of its size.
    pub(crate) fn aligned(&mut self, address: u64, bytes: usize, thread: usize) -> &mut [u8] {
        assert!(address & (bytes as u64 - 1) == 0, "misaligned: {bytes} bytes at {address:#x}");
        self.at(address, bytes, thread)
    }
}

impl Space {
    pub(crate) fn of(statement: &Statement) -> Self {
        let named = |word: &&str| match *word {
            "shared" | "shared::cta" => Some(Self::Shared),
            "local" => Some(Self::Local),
            "param" => Some(Self::Parameters),
            _ => None,
        };
        statement.words.iter().find_map(named).unwrap_or(Self::Generic)
    }

    /// The generic form of an address in it.
    pub(crate) fn generic(self, address: u64) -> u64 {
        match self {
            Self::Generic => address,
            _ => (self as u64) << OFFSET_BITS | u64::from(address as u32),
        }
    }
}

/// `ld` and `st`.
pub(crate) fn access(statement: &Statement) -> Option<Effect> {
    let (space, kind) = (Space::of(statement), *statement.types().first()?);
    let (stores, size) = (statement.has("st"), kind.bits() as usize / 8);
    let values = statement.operands[usize::from(stores)].clone();
    let address = statement.operands[usize::from(!stores)].clone();
    Some(Box::new(move |warp, memory| {
        for lane in warp.lanes() {
            let address = space.generic(warp.address(&address, lane));
            let bytes = memory.aligned(address, size * values.len(), warp.first_thread + lane);
            for (i, register) in values.iter().enumerate() {
                let (value, bytes) =
                    (&mut warp.registers[*register][lane], &mut bytes[i * size..][..size]);
                match stores {
                    true => write(bytes, *value),
                    false => *value = kind.whole(read(bytes)) as u64,
                }
            }
        }
    }))
}

pub(crate) fn read(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

pub(crate) fn write(bytes: &mut [u8], value: u64) {
    bytes.copy_from_slice(&value.to_le_bytes()[..bytes.len()]);
}
