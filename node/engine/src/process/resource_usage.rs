//! Measures the host memory and the GPU usage of engines.

use crate::gpu::Card;
use crate::port::Vitals;
use std::fs;
use std::time::Duration;

/// Unit of the times in `/proc/<pid>/stat`: `USER_HZ` is 100 on x86 and ARM.
const TICK: Duration = Duration::from_millis(10);

/// Looks at a process; one that has ended takes nothing.
pub(super) fn of(pid: u32) -> Vitals {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let memory = bytes(&read(&format!("/proc/{pid}/status")), "VmRSS:");
    let memory_total = if memory > 0 { bytes(&read("/proc/meminfo"), "MemTotal:") } else { 0 };
    Vitals { memory, memory_total, celsius: None }
}

/// Returns the CPU time that all threads of a process have used; zero once it has ended.
pub(super) fn cpu_time(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The program's name, field 2, may contain spaces. Fields 14 and 15 are utime and stime.
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    fields.skip(11).take(2).filter_map(|ticks| Some(TICK * ticks.parse::<u32>().ok()?)).sum()
}

/// Adds up processes of one machine, which share its memory.
pub(super) fn of_neighbours(all: impl Iterator<Item = Vitals>) -> Vitals {
    all.fold(Vitals::default(), |sum, one| Vitals {
        memory: sum.memory + one.memory,
        memory_total: sum.memory_total.max(one.memory_total),
        celsius: sum.celsius.max(one.celsius),
    })
}

/// Adds up the cards of these names, and tells the temperature of the hottest.
pub(super) fn of_cards(cards: &[Card], names: &[String]) -> Vitals {
    let own = cards.iter().filter(|card| names.iter().any(|name| card.is_named(name)));
    own.fold(Vitals::default(), |sum, card| Vitals {
        memory: sum.memory + card.memory_used,
        memory_total: sum.memory_total + card.memory_total,
        celsius: sum.celsius.max(card.celsius.map(|celsius| celsius.round() as i32)),
    })
}

/// The number behind a name, told in KiB; 0 where the name is not there.
fn bytes(text: &str, name: &str) -> u64 {
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let kib = line.split_whitespace().next().and_then(|number| number.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_takes_a_part_of_what_there_is_and_one_that_ended_nothing() {
        let own = of(std::process::id());
        assert!(own.memory > 100_000 && own.memory < own.memory_total, "{own:?}");
        assert_eq!(of(u32::MAX), Vitals::default());
        assert_eq!(bytes("Name:\tatelierd\nVmRSS:\t   40 kB\n", "VmRSS:"), 40_960);
    }

    #[test]
    fn processes_share_a_memory_and_cards_have_their_own() {
        let process = |memory| Vitals { memory, memory_total: 100, celsius: None };
        let both = of_neighbours([process(30), process(20)].into_iter());
        assert_eq!(both, process(50));

        let card = |index, celsius| Card {
            index,
            uuid: format!("GPU-{index}f"),
            memory_used: 10 + u64::from(index),
            memory_total: 80,
            celsius,
            ..Card::default()
        };
        let cards = [card(0, Some(90.0)), card(1, None), card(2, Some(61.6)), card(3, Some(40.0))];
        let check = |names: &[&str], memory, memory_total, celsius| {
            let names: Vec<String> = names.iter().map(ToString::to_string).collect();
            let expected = Vitals { memory, memory_total, celsius };
            assert_eq!(of_cards(&cards, &names), expected, "{names:?}");
        };
        check(&["1"], 11, 80, None);
        check(&["1", "2", "GPU-3"], 36, 240, Some(62));
        // A part of a divided card: nobody tells of it.
        check(&["MIG-0f"], 0, 0, None);
    }
}
