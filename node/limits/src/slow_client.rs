//! Disconnects slow clients when other requests need the capacity that they hold.
//!
//! Each has a time by which it should have moved on, and every byte that it takes or sends puts that off, though never far:
//! who was fast and stands still is as late as who was slow. Whoever is late is let be while there is enough for all, and
//! gives way as soon as others wait: nobody keeps others out by being slow.

use crate::fair_semaphore::Caller;
use atelier_ports::Clock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Before a client's bytes count.
const FIRST_MOMENTS: Duration = Duration::from_secs(5);
/// For which a client may stand still, however much it has taken or sent before.
const STILL_MAX: Duration = Duration::from_secs(10);

/// The clients of one kind. Clones are the same.
#[derive(Clone)]
pub struct Pace {
    places: Arc<Mutex<Places>>,
    /// That a client takes or sends, at least.
    bytes_a_second: u64,
}

/// By the time at which each should have moved on, and its number.
#[derive(Default)]
struct Places {
    count: u64,
    by_due: BTreeMap<(Duration, u64), Client>,
}

/// A client of a caller, and what ends whatever it does and gives back what it holds.
struct Client {
    caller: Caller,
    give_way: Box<dyn FnOnce() + Send>,
}

/// One client, until this is dropped.
pub struct Paced {
    pace: Pace,
    clock: Arc<dyn Clock>,
    place: (Duration, u64),
    begun: Duration,
    bytes: u64,
}

impl Pace {
    /// Sets the rate below which a client counts as slow.
    pub fn new(bytes_a_second: u64) -> Pace {
        Pace { places: Arc::default(), bytes_a_second }
    }

    fn due(&self, begun: Duration, bytes: u64) -> Duration {
        begun + FIRST_MOMENTS + Duration::from_millis(bytes * 1_000 / self.bytes_a_second)
    }

    /// Notes that a client begins to take or to send, and that it has time for so many bytes of which nobody will tell.
    /// Where it is late and others wait, `give_way` is called.
    pub fn begins(
        &self,
        clock: &Arc<dyn Clock>,
        caller: Caller,
        bytes: u64,
        give_way: impl FnOnce() + Send + 'static,
    ) -> Paced {
        let (clock, now) = (clock.clone(), clock.now());
        let mut places = self.lock();
        places.count += 1;
        let place = (self.due(now, bytes), places.count);
        places.by_due.insert(place, Client { caller, give_way: Box::new(give_way) });
        Paced { pace: self.clone(), clock, place, begun: now, bytes }
    }

    /// Has the client give way that is late by most, so that a caller may take so many pieces; says whether there was one.
    /// Who has his part already gains nothing by others, so then it is one of his own.
    pub fn make_room(&self, now: Duration, caller: &Caller, pieces: usize) -> bool {
        let is_his_own = caller.has_his_part(pieces);
        let late = {
            let mut places = self.lock();
            let late = places.by_due.range(..=(now, u64::MAX));
            let mut late = late.filter(|(_, client)| !is_his_own || client.caller.is(caller));
            let place = late.next().map(|(place, _)| *place);
            place.and_then(|place| places.by_due.remove(&place))
        };
        // Unlocked: what it drops may be this very client's place.
        late.map(|client| (client.give_way)()).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Paced {
    /// Notes that so many further bytes were taken or sent.
    pub fn moved(&mut self, bytes: usize) {
        self.bytes += bytes as u64;
        let due = self.pace.due(self.begun, self.bytes).min(self.clock.now() + STILL_MAX);
        let mut places = self.pace.lock();
        // None where it has had to give way.
        if let Some(client) = places.by_due.remove(&self.place) {
            self.place.0 = due;
            places.by_due.insert(self.place, client);
        }
    }
}

impl Drop for Paced {
    fn drop(&mut self) {
        // Dropped unlocked, as above.
        let _gone = self.pace.lock().by_due.remove(&self.place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fair_semaphore::Shares;
    use atelier_ports::testing::TokioClock;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::time::{Instant, advance};

    #[tokio::test(start_paused = true)]
    async fn who_is_late_by_most_gives_way_first_and_whoever_is_done_never() {
        const BYTES_A_SECOND: u64 = 1_000;
        let (pace, gone) = (Pace::new(BYTES_A_SECOND), Arc::new(AtomicU64::new(0)));
        let clock: Arc<dyn Clock> = Arc::new(TokioClock(Instant::now()));
        let shares = Shares::new(4, 3);
        let [ada, bob] = ["ada", "bob"].map(|caller| shares.of(caller));
        let begins = |seconds: u64| {
            let gone = gone.clone();
            let give_way = move || {
                gone.fetch_add(seconds, Ordering::Relaxed);
            };
            pace.begins(&clock, ada.clone(), seconds * BYTES_A_SECOND, give_way)
        };
        let (large, _small, done, _other) = (begins(100), begins(10), begins(1), begins(20));
        drop(done);
        let looks = || (pace.make_room(clock.now(), &bob, 1), gone.load(Ordering::Relaxed));
        advance(Duration::from_secs(14)).await;
        assert_eq!(looks(), (false, 0));
        advance(Duration::from_secs(15)).await;
        assert_eq!((looks(), looks(), looks()), ((true, 10), (true, 30), (false, 30)));
        drop(large);
        let _his = pace.begins(&clock, bob.clone(), 0, || ());
        let late = begins(0);
        advance(Duration::from_secs(6)).await;
        let part = bob.take(3).expect("free");
        let looks_for_his = || pace.make_room(clock.now(), &bob, 1);
        assert!(looks_for_his() && !looks_for_his(), "who has his part ends his own alone");
        drop((late, part));
        let mut moves = begins(0);
        advance(Duration::from_secs(5)).await;
        moves.moved(1_000 * BYTES_A_SECOND as usize);
        advance(STILL_MAX - Duration::from_secs(1)).await;
        assert_eq!(looks(), (false, 30), "it has moved on since");
        advance(Duration::from_secs(1)).await;
        assert_eq!(looks(), (true, 30), "however much it was, it stands still");
    }
}
