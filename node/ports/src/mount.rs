//! Bounds the wait for a file system that may hang, such as a network mount whose server is gone.
//!
//! A hung system call cannot be cancelled. It is left to its thread, and until it returns, further
//! calls fail at once, so that no more threads are lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, mpsc};
use std::time::Duration;

/// The calls to one file system. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Mount {
    /// The paths of calls that timed out. Each lives as long as its thread.
    overdue: Arc<Mutex<Vec<Weak<PathBuf>>>>,
}

impl Mount {
    /// Runs `work` on a path, on a thread of its own. Blocks for at most `timeout`.
    ///
    /// # Errors
    /// As `work`, or `TimedOut` if this call or an earlier one has not returned.
    pub fn run<T: Send + 'static>(
        &self,
        path: &Path,
        timeout: Duration,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if crate::tasks::is_in_group() {
            return work(path);
        }
        if let Some(hung) = self.hung() {
            return Err(timed_out(&hung));
        }
        let (owned, (sender, result)) = (Arc::new(path.to_owned()), mpsc::sync_channel(1));
        let call = Arc::downgrade(&owned);
        std::thread::Builder::new().name("mount".to_owned()).spawn(move || {
            // The caller may have given up.
            let _ = sender.send(work(&owned));
        })?;
        result.recv_timeout(timeout).unwrap_or_else(|_| {
            self.overdue().push(call);
            Err(timed_out(path))
        })
    }

    /// Returns the path of a call that has timed out and has still not returned.
    pub fn hung(&self) -> Option<PathBuf> {
        let mut overdue = self.overdue();
        overdue.retain(|call| call.strong_count() > 0);
        overdue.iter().find_map(Weak::upgrade).map(|path| PathBuf::clone(&path))
    }

    fn overdue(&self) -> MutexGuard<'_, Vec<Weak<PathBuf>>> {
        self.overdue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn timed_out(path: &Path) -> io::Error {
    let text = format!("{} does not respond; check its disk or mount", path.display());
    io::Error::new(io::ErrorKind::TimedOut, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_call_is_named_and_fails_others_until_it_returns() {
        let (mount, (release, released)) = (Mount::default(), mpsc::channel::<()>());
        let (short, long) = (Duration::from_millis(10), Duration::from_secs(600));
        let hung = mount.run("/nfs".as_ref(), short, move |_| Ok(released.recv().is_ok()));
        assert_eq!(hung.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
        let next = mount.run("/nfs/other".as_ref(), long, |_| Ok(())).expect_err("it is not tried");
        assert!(next.to_string().starts_with("/nfs does not respond"), "{next}");
        drop(release);
        while mount.hung().is_some() {
            std::thread::yield_now();
        }
        assert_eq!(mount.run("/nfs".as_ref(), long, |_| Ok(7)).ok(), Some(7));
    }
}
