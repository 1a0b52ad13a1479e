//! A semaphore that limits each client's share, so that one client cannot starve the others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

tokio::task_local! {
    /// Whose call is being served. Each door says so, and whatever the call takes further in is his.
    pub static CALLER: String;
}

/// The name of whoever calls; empty for what this peer does by itself.
pub fn caller() -> String {
    CALLER.try_with(String::clone).unwrap_or_default()
}

/// What there is of something, counted in pieces.
#[derive(Debug)]
pub struct Shares {
    all: Arc<Semaphore>,
    of_one: usize,
    callers: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

/// A caller, and what he may still take.
#[derive(Clone)]
pub struct Caller {
    own: Arc<Semaphore>,
    all: Arc<Semaphore>,
}

/// What a caller has taken, until it is dropped.
#[derive(Debug)]
pub struct Share {
    own: OwnedSemaphorePermit,
    all: OwnedSemaphorePermit,
}

impl Shares {
    /// Makes so many pieces, of which one caller takes at most `of_one`.
    pub fn new(pieces: usize, of_one: usize) -> Shares {
        Shares { all: Arc::new(Semaphore::new(pieces)), of_one, callers: Mutex::default() }
    }

    /// Finds a caller by his name. Those that hold nothing are forgotten.
    pub fn of(&self, caller: &str) -> Caller {
        let mut callers = self.callers.lock().unwrap_or_else(PoisonError::into_inner);
        let known = callers.get(caller).and_then(Weak::upgrade);
        let own = known.unwrap_or_else(|| {
            callers.retain(|_, own| own.strong_count() > 0);
            let own = Arc::new(Semaphore::new(self.of_one));
            callers.insert(caller.to_owned(), Arc::downgrade(&own));
            own
        });
        Caller { own, all: self.all.clone() }
    }

    /// Pieces that nobody has taken.
    pub fn left(&self) -> usize {
        self.all.available_permits()
    }
}

impl Caller {
    /// Takes pieces, where there are so many for him.
    pub fn take(&self, pieces: usize) -> Option<Share> {
        let pieces = u32::try_from(pieces).ok()?;
        let own = self.own.clone().try_acquire_many_owned(pieces).ok()?;
        let all = self.all.clone().try_acquire_many_owned(pieces).ok()?;
        Some(Share { own, all })
    }

    /// Waits for one piece. No more of his calls stand in the common line than he may have pieces, so callers take turns.
    pub async fn wait(self) -> Share {
        let own = self.own.acquire_owned().await.expect("it is never closed");
        Share { own, all: self.all.acquire_owned().await.expect("it is never closed") }
    }

    /// Whether there are so many pieces for him, when others have taken some before.
    pub fn has(&self, pieces: usize, before: usize) -> bool {
        !self.has_his_part(pieces) && self.all.available_permits() >= before + pieces
    }

    /// Whether he would have more than one caller may, whatever others have.
    pub fn has_his_part(&self, pieces: usize) -> bool {
        self.own.available_permits() < pieces
    }

    pub(crate) fn is(&self, other: &Caller) -> bool {
        Arc::ptr_eq(&self.own, &other.own)
    }
}

impl Share {
    /// Returns the number of permits held.
    pub fn pieces(&self) -> usize {
        self.all.num_permits()
    }

    /// Whose it is.
    pub fn caller(&self) -> Caller {
        Caller { own: self.own.semaphore().clone(), all: self.all.semaphore().clone() }
    }

    /// Adds what the same caller has taken besides.
    pub fn add(&mut self, more: Share) {
        self.own.merge(more.own);
        self.all.merge(more.all);
    }

    /// Gives back what goes beyond so many pieces.
    pub(crate) fn keep(&mut self, pieces: usize) {
        let surplus = self.pieces().saturating_sub(pieces);
        drop((self.own.split(surplus), self.all.split(surplus)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_caller_leaves_some_for_the_others() {
        let shares = Shares::new(10, 7);
        let (ada, bob) = (shares.of("ada"), shares.of("bob"));
        assert!(ada.take(8).is_none() && shares.left() == 10);
        let mut held = ada.take(5).expect("free");
        held.add(shares.of("ada").take(2).expect("free"));
        assert!(ada.take(1).is_none() && ada.has_his_part(1));
        assert!(held.caller().is(&ada) && ada.is(&shares.of("ada")) && !ada.is(&bob));
        assert!(bob.has(3, 0) && !bob.has(3, 1) && !bob.has(4, 0) && !bob.has_his_part(4));
        assert!(bob.take(4).is_none() && bob.take(3).is_some());
        held.keep(1);
        assert_eq!(
            (held.pieces(), ada.has(6, 0), ada.has(7, 0), shares.left()),
            (1, true, false, 9)
        );
        drop(held);
        assert!(ada.has(7, 0) && shares.left() == 10);
        drop((ada, bob));
        shares.of("eve");
        assert_eq!(
            shares.callers.lock().expect("whole").len(),
            1,
            "who holds nothing is forgotten"
        );
    }
}
