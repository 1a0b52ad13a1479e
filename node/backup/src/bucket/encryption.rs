//! Encrypts backups to `age` recipients, and decrypts them with an identity file.

#![expect(deprecated, reason = "X25519 is the key type that every `age` program supports")]

use age::{Decryptor, Encryptor, IdentityFile};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

/// The label of weeks that are not encrypted.
pub(super) const PLAIN: &str = "plain";

/// The public keys that backups are encrypted to. Without any, backups are not encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recipients(BTreeSet<String>);

impl Recipients {
    /// Parses comma-separated X25519 recipients, `age1…`; `None` if one is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Recipients> {
        let keys = text.split(',').map(str::trim).filter(|key| !key.is_empty());
        let parsed = keys.map(|key| Some(key.parse::<age::x25519::Recipient>().ok()?.to_string()));
        parsed.collect::<Option<_>>().map(Recipients)
    }

    /// Returns the keys, sorted.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }

    /// Returns a short name for this set of keys; empty for none.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        if self.0.is_empty() { String::new() } else { self.label() }
    }

    /// Returns the name of this set of keys in the name of a week.
    pub(super) fn label(&self) -> String {
        match self.0.is_empty() {
            true => PLAIN.to_owned(),
            false => format!("age{}", &blake3::hash(self.keys().concat().as_bytes()).to_hex()[..8]),
        }
    }

    /// Passes what `write` writes on to `output`, as one age file if there are recipients.
    pub(super) fn encrypt(
        &self,
        output: &mut dyn Write,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.0.is_empty() {
            return write(output);
        }
        let keys: Result<Vec<age::x25519::Recipient>, _> =
            self.0.iter().map(|key| key.parse()).collect();
        let keys = keys.map_err(io::Error::other)?;
        let encryptor = Encryptor::with_recipients(keys.iter().map(|key| key as _));
        let mut encrypting = encryptor.map_err(io::Error::other)?.wrap_output(output)?;
        write(&mut encrypting)?;
        encrypting.finish().map(drop)
    }
}

/// The secret keys of an identity file.
pub struct Identities(Vec<Box<dyn age::Identity + Send + Sync>>);

/// Why an object was not decrypted.
pub(super) enum DecryptError {
    NoMatchingKey,
    Damaged(String),
}

impl Identities {
    /// Reads a file as `age-keygen` writes it. Blocks.
    ///
    /// # Errors
    /// When it cannot be read, or holds anything but identities and comments.
    pub fn read(path: &Path) -> io::Result<Identities> {
        // Bounded, because the path may name a device.
        let file = BufReader::new(File::open(path)?.take(1 << 20));
        let keys = IdentityFile::from_buffer(file)?.into_identities().map_err(io::Error::other)?;
        if keys.is_empty() {
            return Err(io::Error::other("it holds no key"));
        }
        Ok(Identities(keys))
    }

    pub(super) fn decrypt(&self, encrypted: &[u8]) -> Result<Bytes, DecryptError> {
        let keys = self.0.iter().map(|key| key.as_ref() as &dyn age::Identity);
        let mut reader = match Decryptor::new_buffered(encrypted).and_then(|it| it.decrypt(keys)) {
            Ok(reader) => reader,
            Err(age::DecryptError::NoMatchingKeys) => return Err(DecryptError::NoMatchingKey),
            Err(error) => return Err(DecryptError::Damaged(error.to_string())),
        };
        let mut plain = Vec::with_capacity(encrypted.len());
        reader.read_to_end(&mut plain).map_err(|error| DecryptError::Damaged(error.to_string()))?;
        Ok(plain.into())
    }
}
