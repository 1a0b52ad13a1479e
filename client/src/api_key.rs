//! API keys: parsing, generation, and sending one with every request.

use std::fmt;
use std::io::Read;
use std::str::FromStr;
use std::task::{Context, Poll};

use atelier_proto::credentials::{self, Fingerprint, KEY_PREFIX, KEY_RANDOM_BYTES};
use atelier_proto::line::{Line, LineError};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};

/// A secret API key, `atk_ID_SECRET`. `Debug` shows only its id.
///
/// Parsing ignores a byte order mark and surrounding whitespace.
#[derive(Clone)]
pub struct ApiKey {
    text: String,
    fingerprint: Fingerprint,
    header: HeaderValue,
}

/// A text is not an API key. The error never contains the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseApiKeyError {
    /// The text is empty or some other kind of credential.
    #[error("an API key begins with {KEY_PREFIX}")]
    Prefix,
    /// The key is truncated or has extra characters.
    #[error("an API key is {KEY_PREFIX}, 16 hexadecimal digits, _ and 64 more; copy it whole")]
    Format,
}

impl ApiKey {
    /// Generates a key, which is valid once [`Client::create_key`](crate::Client::create_key) has
    /// registered it.
    ///
    /// # Errors
    /// The operating system's random source cannot be read.
    pub fn generate() -> std::io::Result<Self> {
        let mut random = [0; KEY_RANDOM_BYTES];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
        credentials::new_key(&random).parse().map_err(std::io::Error::other)
    }

    /// Returns the public part of the key: 16 hexadecimal digits.
    pub fn id(&self) -> String {
        format!("{:016x}", self.fingerprint.id)
    }

    /// Returns what the cluster stores of the key, as `ID:HASH`. It is not a secret.
    pub fn fingerprint(&self) -> String {
        self.fingerprint.to_string()
    }

    /// Returns the whole key. Keep it out of logs.
    pub fn expose_secret(&self) -> &str {
        &self.text
    }

    /// Returns the bytes that the key's text is made of.
    pub(crate) fn to_bytes(&self) -> [u8; KEY_RANDOM_BYTES] {
        let digits = self.text[KEY_PREFIX.len()..].replace('_', "");
        // Parsing has checked the digits and their number.
        std::array::from_fn(|at| u8::from_str_radix(&digits[2 * at..][..2], 16).unwrap_or(0))
    }

    /// Makes a connection send this key with every request, for
    /// [`Client::with_dialer`](crate::Client::with_dialer).
    pub fn authorize(&self, line: Line) -> Line {
        Line::new(Authorized { line, header: self.header.clone() })
    }
}

impl FromStr for ApiKey {
    type Err = ParseApiKeyError;

    fn from_str(text: &str) -> Result<Self, ParseApiKeyError> {
        let text = text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}');
        if !text.starts_with(KEY_PREFIX) {
            return Err(ParseApiKeyError::Prefix);
        }
        let fingerprint = Fingerprint::of_key(text).ok_or(ParseApiKeyError::Format)?;
        let mut header = HeaderValue::try_from(format!("Bearer {text}"))
            .map_err(|_| ParseApiKeyError::Format)?;
        header.set_sensitive(true);
        Ok(Self { text: text.to_owned(), fingerprint, header })
    }
}

impl fmt::Debug for ApiKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ApiKey").field("id", &self.id()).finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct Authorized {
    line: Line,
    header: HeaderValue,
}

impl Service<Request<Body>> for Authorized {
    type Response = Response<Body>;
    type Error = LineError;
    type Future = <Line as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), LineError>> {
        self.line.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.headers_mut().insert(AUTHORIZATION, self.header.clone());
        self.line.call(request)
    }
}
