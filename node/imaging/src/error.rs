//! Why a file cannot be used as an image.

/// Why a file cannot be used as an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file has no bytes.
    #[error("the file is empty")]
    Empty,
    /// The file, of this many bytes, is in no known format.
    #[error("{0} bytes of an unknown format")]
    UnknownFormat(usize),
    /// The named format is not PNG, JPEG or WebP.
    #[error("{0} is not supported")]
    UnsupportedFormat(&'static str),
    /// The decoder failed for this reason.
    #[error("the file cannot be read: {0}")]
    Corrupt(String),
    /// The width or the height is out of range.
    #[error("a side of {0}x{1} pixels is out of range")]
    SideOutOfRange(u32, u32),
    /// An image of this width and height needs too much memory.
    #[error("{0}x{1} pixels are too many")]
    TooManyPixels(u32, u32),
    /// Transparency should mark the area to regenerate, and nothing is transparent.
    #[error("the mask has no transparent area")]
    NoTransparency,
}

impl Error {
    pub(crate) fn corrupt(reason: impl ToString) -> Error {
        Error::Corrupt(reason.to_string())
    }
}
