//! Limits the memory of responses that clients have not read yet, over HTTP and gRPC.
//!
//! Where clients read as much as they may, a further answer waits for room, and those who are late with theirs give way.

use crate::fair_semaphore::{Caller, Share, Shares};
use crate::slow_client::{Pace, Paced};
use atelier_ports::Clock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// KiB of answers that clients are reading, all calls together. Filled by those who read large pictures slowly; a further
/// answer waits, and after [`LOOKS_MAX`] looks it is replaced by a refusal that says when to ask again. Its pictures are kept, so
/// nothing is drawn in vain.
pub const ANSWERS_KIB_MAX: usize = 512 * 1024;
/// KiB of them that one caller takes at most, so that there is room for others.
const ANSWERS_KIB_OF_ONE: usize = ANSWERS_KIB_MAX / 4 * 3;
/// Answers that wait for room, and those among them of one caller; a further one is refused at once, as after its last look.
const WAITERS_MAX: usize = 1_400;
const WAITERS_OF_ONE: usize = 1_024;
/// An answer of so many bytes takes no room: with the bound of open calls, all of them together have one.
const SMALL_BYTES: u64 = 64 * 1024;
/// What a client reads at least, or it gives way. So much that what the sockets' buffers take for one who reads nothing, some
/// megabytes, is soon used up.
const BYTES_A_SECOND: u64 = 512 * 1024;
/// Between two looks for room, and so between two readers that give way: what the first one gave back may do.
pub const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Looks for room: twenty seconds of them.
const LOOKS_MAX: u32 = 400;
/// An answer is served as if so many others had come before it for each that its caller waits for already: who asks for many
/// does not have the others wait for them all, and is served all the same.
const BEHIND: u64 = 64;

/// Lists that are made, or wait for room, at a time; half as many of one caller. Further calls wait.
const LISTS_MAX: usize = 8;

/// What clients may still read at a time, and who reads.
pub struct Reading {
    room: Shares,
    /// For answers whose size is known only once they are in memory.
    pub lists: Shares,
    readers: Pace,
    waiters: Mutex<Waiters>,
}

/// Who waits, in the order in which they are served.
#[derive(Default)]
struct Waiters {
    count: u64,
    by_place: BTreeMap<Place, Need>,
}

/// The number under which an answer is served, and that of its coming.
type Place = (u64, u64);

struct Need {
    caller: Caller,
    kib: usize,
}

/// An answer that waits for room, until this is dropped.
struct Waiter<'a> {
    waiters: &'a Mutex<Waiters>,
    place: Place,
}

impl Default for Reading {
    fn default() -> Reading {
        let room = Shares::new(ANSWERS_KIB_MAX, ANSWERS_KIB_OF_ONE);
        let lists = Shares::new(LISTS_MAX, LISTS_MAX / 2);
        Reading { room, lists, readers: Pace::new(BYTES_A_SECOND), waiters: Mutex::default() }
    }
}

/// What an answer takes.
fn kib_of(bytes: u64) -> usize {
    if bytes <= SMALL_BYTES { 0 } else { bytes.div_ceil(1024) as usize }
}

/// Gives back what was taken beyond an answer, now that its size is known.
pub fn fit(room: &mut Share, bytes: u64) {
    room.keep(kib_of(bytes));
}

impl Reading {
    /// Takes room for bytes that a caller is about to read, before they are in memory; none where it does not come in time.
    pub async fn room_for(&self, clock: &dyn Clock, caller: &str, bytes: u64) -> Option<Share> {
        let (caller, kib) = (self.room.of(caller), kib_of(bytes));
        if kib == 0 {
            return caller.take(0);
        }
        let waiter = Waiter::new(&self.waiters, Need { caller: caller.clone(), kib })?;
        for _ in 0..LOOKS_MAX {
            let room = if waiter.is_next(&caller, kib) { caller.take(kib) } else { None };
            if room.is_some() {
                return room;
            }
            if waiter.is_foremost(&caller, kib) {
                self.readers.make_room(clock.now(), &caller, kib);
            }
            clock.sleep(LOOK_AGAIN).await;
        }
        None
    }

    /// The same for bytes that are in memory already, so that nothing waits there.
    pub fn room_now(&self, caller: &str, bytes: u64) -> Option<Share> {
        self.room.of(caller).take(kib_of(bytes))
    }

    /// Notes that a client begins to read what has taken room; `is_told` says whether each of its steps will be. Where it is
    /// late, and others wait, `give_way` is called.
    pub fn begins(
        &self,
        clock: &Arc<dyn Clock>,
        room: &Share,
        is_told: bool,
        give_way: impl FnOnce() + Send + 'static,
    ) -> Option<Paced> {
        let bytes = room.pieces() as u64 * 1024;
        (bytes > 0).then(|| {
            self.readers.begins(clock, room.caller(), if is_told { 0 } else { bytes }, give_way)
        })
    }

    /// Returns the unused budget in KiB.
    pub fn kib_left(&self) -> usize {
        self.room.left()
    }
}

impl<'a> Waiter<'a> {
    /// None where too many wait.
    fn new(waiters: &'a Mutex<Waiters>, need: Need) -> Option<Waiter<'a>> {
        let mut all = lock(waiters);
        let own = all.by_place.values().filter(|other| other.caller.is(&need.caller)).count();
        if own >= WAITERS_OF_ONE || all.by_place.len() >= WAITERS_MAX {
            return None;
        }
        all.count += 1;
        let place = (all.count + own as u64 * BEHIND, all.count);
        all.by_place.insert(place, need);
        Some(Waiter { waiters, place })
    }

    /// Whether there is room for it and for all whose turn is earlier, but for those who need more than there is for them.
    fn is_next(&self, caller: &Caller, kib: usize) -> bool {
        let all = lock(self.waiters);
        let earlier = all.by_place.range(..self.place).map(|(_, need)| need);
        let before = earlier.filter(|need| need.caller.has(need.kib, 0)).map(|need| need.kib);
        caller.has(kib, before.sum())
    }

    /// Whether it is the one for which others give way: the first of those who wait for others, or for their own caller.
    fn is_foremost(&self, caller: &Caller, kib: usize) -> bool {
        let has_his_part = caller.has_his_part(kib);
        let waits_for_the_same = |need: &Need| match has_his_part {
            true => need.caller.is(caller),
            false => !need.caller.has_his_part(need.kib),
        };
        let all = lock(self.waiters);
        !all.by_place.range(..self.place).any(|(_, need)| waits_for_the_same(need))
    }
}

fn lock(waiters: &Mutex<Waiters>) -> MutexGuard<'_, Waiters> {
    waiters.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        lock(self.waiters).by_place.remove(&self.place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use atelier_ports::testing::TokioClock;
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use std::sync::mpsc;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_one_answer_of_another_however_many_that_one_asks_for() {
        let (reading, clock) = (Reading::default(), TokioClock(Instant::now()));
        let (half, picture) = (ANSWERS_KIB_MAX as u64 * 512, 1024 * 1024);
        let others = ["one", "another"].map(|caller| reading.room_now(caller, half).expect("free"));
        let [mut one, _another] = others;
        let (served, order) = mpsc::channel();
        let asks = |caller: &'static str| {
            let (reading, clock, served) = (&reading, &clock, served.clone());
            let asked = async move {
                let room = reading.room_for(clock, caller, picture).await;
                served.send(caller).expect("listened to");
                room.expect("in time")
            };
            let mut asked = Box::pin(asked);
            assert!((&mut asked).now_or_never().is_none(), "nothing is free");
            asked
        };
        let callers = ["greedy", "greedy", "greedy", "greedy", "first", "second", "first"];
        let waiting: Vec<_> = callers.into_iter().map(asks).collect();
        let read = async {
            for _ in 0..callers.len() {
                one.keep(one.pieces() - kib_of(picture));
                clock.sleep(2 * LOOK_AGAIN).await;
            }
        };
        let _rooms = tokio::join!(join_all(waiting), read);
        let served: Vec<&str> = order.try_iter().collect();
        let in_turn = ["greedy", "first", "second", "greedy", "first", "greedy", "greedy"];
        assert_eq!(served, in_turn);
    }
}
