//! The permanent node's end.
