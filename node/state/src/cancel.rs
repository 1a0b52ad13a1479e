//! Why a job was cancelled, and how that is stored in `Cancel::reason` and `Job::cancel_reason`.
//!
//! | Code, from [`features::CANCEL_CODES`] on | Sentence, below that level and for clients |
//! |---|---|
//! | `cause:requested` | `cancelled by a client` |
//! | `cause:disconnected` | `its client left` |
//! | `cause:version_retired` | `the model version that it names is no longer active` |
//! | `cause:interrupted images D D` | `interrupted by its caller; pictures so far: D D` |
//! | `cause:skipped 2 preview D` | `caller skipped picture 2; preview: D` |
//!
//! Logs, snapshots and backups hold both forms, and older nodes branch on the sentences. Neither
//! form may change.

use crate::features;
use crate::job::{Digest, Job};
use crate::limits::{ARTIFACTS_MAX, ERROR_BYTES_MAX};
use std::fmt;

/// Why a job was cancelled. `Display` gives the sentence that clients see.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CancelCause {
    /// A client asked for it.
    Requested,
    /// The client that waited for the job disconnected; a retry may run it again.
    Disconnected,
    /// The job names a model version that was replaced before the job ran.
    VersionRetired,
    /// The client interrupted the job, and gets what is finished.
    Interrupted(PartialResult),
    /// The client skipped one image; the rest is submitted as another job.
    Skipped {
        /// The index of the skipped image, from 0. It is stored counted from 1.
        image: u32,
        /// What was finished before it.
        partial: PartialResult,
    },
}

/// What a job had produced when its client ended it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartialResult {
    /// The finished images in order; may be empty.
    Images(Vec<Digest>),
    /// A preview of the unfinished image, if none was finished.
    Preview(Digest),
}

/// The words of one stored form.
struct Form {
    requested: &'static str,
    disconnected: &'static str,
    version_retired: &'static str,
    interrupted: &'static str,
    skipped: &'static str,
    images: &'static str,
    preview: &'static str,
}

const CODE: Form = Form {
    requested: "cause:requested",
    disconnected: "cause:disconnected",
    version_retired: "cause:version_retired",
    interrupted: "cause:interrupted",
    skipped: "cause:skipped ",
    images: " images",
    preview: " preview ",
};

const SENTENCE: Form = Form {
    requested: "cancelled by a client",
    disconnected: "its client left",
    version_retired: "the model version that it names is no longer active",
    interrupted: "interrupted by its caller",
    skipped: "caller skipped picture ",
    images: "; pictures so far:",
    preview: "; preview: ",
};

// A job that has not ended lacks at least one image. The others fit, each as a space and 64 digits,
// after a number of two digits.
const _: () = assert!(
    SENTENCE.skipped.len() + 2 + SENTENCE.images.len() + (ARTIFACTS_MAX - 1) * 65
        <= ERROR_BYTES_MAX
);
const _: () = assert!(
    CODE.skipped.len() + 2 + CODE.images.len() + (ARTIFACTS_MAX - 1) * 65 <= ERROR_BYTES_MAX
);

impl CancelCause {
    /// Returns the string to store in a cluster at a feature level.
    pub fn to_stored(&self, level: u32) -> String {
        if level >= features::CANCEL_CODES { CODE.write(self) } else { SENTENCE.write(self) }
    }

    /// Returns the finished images that the client gets. A preview is not one.
    pub fn finished_images(&self) -> &[Digest] {
        match self {
            CancelCause::Interrupted(PartialResult::Images(images))
            | CancelCause::Skipped { partial: PartialResult::Images(images), .. } => images,
            _ => &[],
        }
    }

    /// Parses either stored form; returns `None` for any other text.
    pub fn from_stored(reason: &str) -> Option<CancelCause> {
        CODE.read(reason).or_else(|| SENTENCE.read(reason))
    }

    /// Returns what clients see for a stored reason: a code's sentence, or any other text as it is.
    pub fn describe(reason: &str) -> String {
        CODE.read(reason).map_or_else(|| reason.to_owned(), |cause| cause.to_string())
    }
}

impl Job {
    /// Returns why the job was cancelled; `None` if it was not, or if the reason is free text.
    pub fn cancel_cause(&self) -> Option<CancelCause> {
        CancelCause::from_stored(&self.cancel_reason)
    }
}

impl fmt::Display for CancelCause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&SENTENCE.write(self))
    }
}

impl Form {
    fn write(&self, cause: &CancelCause) -> String {
        let (head, partial) = match cause {
            CancelCause::Requested => return self.requested.to_owned(),
            CancelCause::Disconnected => return self.disconnected.to_owned(),
            CancelCause::VersionRetired => return self.version_retired.to_owned(),
            CancelCause::Interrupted(partial) => (self.interrupted.to_owned(), partial),
            CancelCause::Skipped { image, partial } => {
                (format!("{}{}", self.skipped, u64::from(*image) + 1), partial)
            }
        };
        match partial {
            PartialResult::Preview(digest) => format!("{head}{}{digest}", self.preview),
            PartialResult::Images(digests) => {
                digests.iter().fold(head + self.images, |text, digest| format!("{text} {digest}"))
            }
        }
    }

    fn read(&self, reason: &str) -> Option<CancelCause> {
        if reason == self.requested {
            return Some(CancelCause::Requested);
        }
        if reason == self.disconnected {
            return Some(CancelCause::Disconnected);
        }
        if reason == self.version_retired {
            return Some(CancelCause::VersionRetired);
        }
        let (head, partial) = match reason.split_once(self.preview) {
            Some((head, digest)) => (head, PartialResult::Preview(digest.parse().ok()?)),
            None => {
                let (head, digests) = reason.split_once(self.images)?;
                // The last digest is incomplete if the reason was cut.
                let digests = digests.split_whitespace().map_while(|digest| digest.parse().ok());
                (head, PartialResult::Images(digests.collect()))
            }
        };
        if head == self.interrupted {
            return Some(CancelCause::Interrupted(partial));
        }
        let number: u32 = head.strip_prefix(self.skipped)?.parse().ok()?;
        Some(CancelCause::Skipped { image: number.checked_sub(1)?, partial })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CancelCause::{Disconnected, Interrupted, Requested, Skipped};
    use PartialResult::{Images, Preview};

    #[test]
    fn a_cause_is_a_sentence_below_level_7_and_a_code_from_then_on() {
        let check = |cause: CancelCause, sentence: &str, code: &str| {
            assert_eq!(
                (cause.to_stored(6).as_str(), cause.to_stored(7).as_str()),
                (sentence, code)
            );
            for stored in [sentence, code] {
                assert_eq!(CancelCause::from_stored(stored).as_ref(), Some(&cause), "{stored}");
                assert_eq!(CancelCause::describe(stored), sentence);
            }
        };
        let (a, b) = (Digest([0xaa; 32]), Digest([0xbb; 32]));
        check(Requested, "cancelled by a client", "cause:requested");
        check(Disconnected, "its client left", "cause:disconnected");
        check(
            Interrupted(Images(Vec::new())),
            "interrupted by its caller; pictures so far:",
            "cause:interrupted images",
        );
        check(
            Interrupted(Preview(a)),
            &format!("interrupted by its caller; preview: {a}"),
            &format!("cause:interrupted preview {a}"),
        );
        check(
            Skipped { image: 2, partial: Images(vec![a, b]) },
            &format!("caller skipped picture 3; pictures so far: {a} {b}"),
            &format!("cause:skipped 3 images {a} {b}"),
        );
    }

    #[test]
    fn other_text_has_no_cause_and_is_shown_as_it_is() {
        for text in
            ["", "by hand", "cause:later", "cause:skipped 0 images", "cause:interrupted preview x"]
        {
            assert_eq!(CancelCause::from_stored(text), None, "{text}");
            assert_eq!(CancelCause::describe(text), text);
        }
    }

    #[test]
    fn a_cut_reason_keeps_its_complete_digests() {
        let images = |count| Interrupted(Images(vec![Digest([1; 32]); count]));
        for level in [6, 7] {
            let stored = images(ARTIFACTS_MAX).to_stored(level);
            assert_eq!(
                CancelCause::from_stored(&stored[..ERROR_BYTES_MAX]),
                Some(images(ARTIFACTS_MAX - 1))
            );
        }
    }
}
