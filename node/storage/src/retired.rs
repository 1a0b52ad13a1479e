//! Deletes the file of a database that compaction has replaced.
//!
//! Its names are gone, and whoever still reads it reads on. Then its space is given back a piece at a time: where the
//! system tells the disk of each block that is free, 256 MiB at once hold up every sync on that disk for a third of a
//! second and more.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// Bytes that are given back at a time.
const PIECE_BYTES: u64 = 4 * 1024 * 1024;
/// Between two pieces, and between two looks at whether somebody still reads.
const PAUSE: Duration = Duration::from_millis(50);

/// Lets a thread give back the space of a file, once nobody else holds what reads it. A process that ends sooner gives
/// it back at once.
///
/// # Errors
/// When the system gives no thread; then it is given back at once as well.
pub(super) fn give_back<T: Send + Sync + 'static>(reader: Arc<T>, file: File) -> io::Result<()> {
    let thread = thread::Builder::new().name("retired".to_owned());
    let run = move || {
        while Arc::strong_count(&reader) > 1 {
            thread::sleep(PAUSE);
        }
        drop(reader);
        if let Err(error) = shrink(&file) {
            tracing::warn!(%error, "the space of an old database is given back at once");
        }
    };
    thread.spawn(run).map(drop)
}

fn shrink(file: &File) -> io::Result<()> {
    let mut bytes = file.metadata()?.len();
    while bytes > 0 {
        bytes = bytes.saturating_sub(PIECE_BYTES);
        file.set_len(bytes)?;
        thread::sleep(PAUSE);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn a_file_shrinks_piece_by_piece_once_nobody_reads_it() {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(3 * PIECE_BYTES + 1).expect("space");
        let length = || file.metadata().expect("a file").len();
        let reader = Arc::new(());
        give_back(reader.clone(), file.try_clone().expect("a handle")).expect("a thread");
        thread::sleep(4 * PAUSE);
        assert_eq!(length(), 3 * PIECE_BYTES + 1, "somebody reads it");

        drop(reader);
        let (begun, mut seen) = (Instant::now(), vec![length()]);
        while length() > 0 {
            assert!(begun.elapsed() < Duration::from_secs(120), "{seen:?}");
            let now = length();
            if seen.last() != Some(&now) {
                seen.push(now);
            }
            thread::sleep(PAUSE / 10);
        }
        assert!(seen.len() > 2, "all at once: {seen:?}");
    }
}
