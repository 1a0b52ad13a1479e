//! Downloads several files at once, and reports their progress as one sum.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use indicatif::DecimalBytes;

use super::blob::{Download, bytes_present};
use super::{HubError, Progress};

/// Files in transfer, each on its own thread and connection. The others wait.
const CONNECTIONS: usize = 4;
/// Reports that the caller has not seen yet. A thread waits while there are so many.
const REPORTS_MAX: usize = 64;

/// A download's index and its bytes done, or its failure.
type Report = Result<(usize, u64), HubError>;

/// Makes sure that every file's blob exists. The first failure cancels the other downloads.
pub(super) fn run(mut downloads: Vec<Download>, progress: Progress) -> Result<(), HubError> {
    // The largest file decides when the whole ends, so it starts first.
    downloads.sort_by_key(|download| Reverse(download.file.size));
    let Some(missing) = downloads.iter().find(|download| !download.is_cached()) else {
        return Ok(());
    };

    let total = downloads.iter().map(|download| download.file.size).fold(0, u64::saturating_add);
    let mut done: Vec<u64> = downloads
        .iter()
        .map(|download| bytes_present(download.repository, download.file))
        .collect();
    check_space(&missing.repository.folder, total.saturating_sub(done.iter().sum()))?;

    let next = &AtomicUsize::new(0);
    let downloads = &downloads;
    std::thread::scope(|scope| {
        let (sender, reports) = sync_channel(REPORTS_MAX);
        for sender in vec![sender; CONNECTIONS] {
            scope.spawn(move || {
                if let Err(error) = work(downloads, next, &sender) {
                    // Only the first failure is received.
                    let _ = sender.send(Err(error));
                }
            });
        }

        for report in reports {
            let (index, bytes) = report?;
            done[index] = bytes;
            progress(done.iter().sum(), total);
        }
        Ok(())
    })
}

/// Runs downloads until none is left or the receiver of the reports is gone.
fn work(
    downloads: &[Download],
    next: &AtomicUsize,
    reports: &SyncSender<Report>,
) -> Result<(), HubError> {
    loop {
        let index = next.fetch_add(1, Ordering::Relaxed);
        let Some(download) = downloads.get(index) else { return Ok(()) };

        let mut report = |bytes| reports.send(Ok((index, bytes))).map_err(|_| HubError::Cancelled);
        download.run(&mut report)?;
        report(download.file.size)?;
    }
}

fn check_space(folder: &Path, needed: u64) -> Result<(), HubError> {
    // Some network file systems report no size; a full one still fails the write.
    let Some(disk) = rustix::fs::statvfs(folder).ok().filter(|disk| disk.f_blocks > 0) else {
        return Ok(());
    };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if needed <= free {
        return Ok(());
    }
    let (needed, free, folder) = (DecimalBytes(needed), DecimalBytes(free), folder.display());
    Err(HubError::Permanent(format!(
        "the download needs {needed}, but {folder} has {free} free; free some space or set HF_HOME to a larger disk"
    )))
}
