//! The name by which a graph refers to an uploaded file.

use std::fmt;

/// Bytes of an extension.
const EXTENSION_BYTES_MAX: usize = 12;

/// `DIGEST-PROOF.EXT`: a file's digest, 16 hexadecimal digits, and its extension.
///
/// The digest alone would not do: ComfyUI writes the graph into its images, so anyone who has one
/// could name its inputs. Only a tenant that has the file's content can make the proof.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct InputName {
    /// BLAKE3, in 64 lowercase hexadecimal digits.
    pub digest: String,
    /// Follows from the tenant and the content.
    pub proof: u64,
    /// Lowercase letters and digits. ComfyUI's loaders choose a decoder by it.
    pub extension: String,
}

impl InputName {
    /// Names a file. Its extension is that of `file_name`, or else that of its `content`.
    pub fn new(digest: String, proof: u64, file_name: &str, content: &[u8]) -> InputName {
        let extension = crate::media::extension_of_name(file_name)
            .unwrap_or_else(|| crate::media::extension(crate::media::media_type(content)).into());
        InputName { digest, proof, extension }
    }

    /// Parses a name, which ComfyUI's clients may follow with ` [input]`.
    pub fn parse(text: &str) -> Option<InputName> {
        let (digest, rest) = text.strip_suffix(" [input]").unwrap_or(text).split_once('-')?;
        let (proof, extension) = rest.split_once('.')?;
        let is_hex = |text: &str, digits| {
            text.len() == digits && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        };
        (is_hex(digest, 64) && is_hex(proof, 16) && is_extension(extension)).then_some(())?;
        let proof = u64::from_str_radix(proof, 16).ok()?;
        Some(InputName { digest: digest.to_owned(), proof, extension: extension.to_owned() })
    }

    /// Returns the name without its proof, under which a server gets the file.
    pub fn file_name(&self) -> String {
        format!("{}.{}", self.digest, self.extension)
    }
}

impl fmt::Display for InputName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}.{}", self.digest, self.proof, self.extension)
    }
}

pub(crate) fn is_extension(text: &str) -> bool {
    (1..=EXTENSION_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
}
