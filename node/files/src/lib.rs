//! Reading and writing local files, for the node and the CLI.
//!
//! ```text
//!   atomic:  temporary file ──► sync ──► rename ──► sync of the directory
//!   group:   a shared directory's group and permissions ──► what is created in it
//!   private: a new folder ──► only its user can enter it
//!   text:    UTF-8 or UTF-16, with any line endings ──► String ──► hints, if it does not parse
//! ```
//!
//! Every call blocks. It must not know what the files mean.

#![forbid(unsafe_code)]

#[cfg(unix)]
pub mod atomic;
#[cfg(unix)]
pub mod group;
pub mod hints;
#[cfg(unix)]
pub mod private;
pub mod text;
