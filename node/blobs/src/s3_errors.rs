//! Classifies the errors of an S3 service.
//!
//! Only the code and the message of a response are reported. Its other fields may repeat the
//! request, including the session token.

use crate::names::Failure;
use atelier_ports::blobs::BlobFault;
use object_store::Error;
use object_store::client::HttpError;

const DETAIL_CHARS_MAX: usize = 300;

/// Returns whether the service confirmed that the bucket exists and the object does not.
///
/// A missing bucket, or a server that is not S3, responds with status 404 as well.
pub(crate) fn is_missing_object(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. })
        && element(&error.to_string(), "Code") == Some("NoSuchKey")
}

/// Returns the kind of a failure, and a detail that is safe to log.
pub(crate) fn failure(error: &Error) -> Failure {
    // `object_store` exposes the response body only as text.
    let text = error.to_string();
    let first: &(dyn std::error::Error + 'static) = error;
    let chain = || std::iter::successors(Some(first), |error| error.source());
    let code = element(&text, "Code");
    let cause = code.and_then(fault_of).unwrap_or_else(|| match error {
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => BlobFault::Denied,
        Error::NotFound { .. } => BlobFault::Missing,
        _ if chain().any(|error| error.is::<HttpError>()) => BlobFault::Unreachable,
        _ => BlobFault::Other,
    });
    let detail = match code {
        Some(code) => {
            format!("{code}: {}{}", element(&text, "Message").unwrap_or_default(), hint(code))
        }
        None => {
            let innermost = chain().last().unwrap_or(first).to_string();
            innermost.split(['<', '{', '\n']).next().unwrap_or_default().to_owned()
        }
    };
    let printable = detail.trim_end_matches([':', ' ']).chars().filter(|it| !it.is_control());
    (cause, printable.take(DETAIL_CHARS_MAX).collect())
}

fn fault_of(code: &str) -> Option<BlobFault> {
    Some(match code {
        "NoSuchBucket" | "InvalidBucketName" => BlobFault::Missing,
        "AccessDenied"
        | "InvalidAccessKeyId"
        | "SignatureDoesNotMatch"
        | "ExpiredToken"
        | "InvalidToken"
        | "InvalidTokenId"
        | "Unauthorized" => BlobFault::Denied,
        "XMinioStorageFull"
        | "XMinioAdminBucketQuotaExceeded"
        | "QuotaExceeded"
        | "InsufficientStorage" => BlobFault::Full,
        "SlowDown" | "ServiceUnavailable" | "RequestTimeout" | "XMinioServerNotInitialized" => {
            BlobFault::Unreachable
        }
        "RequestTimeTooSkewed" => BlobFault::Other,
        _ => return None,
    })
}

fn hint(code: &str) -> &'static str {
    match code {
        "RequestTimeTooSkewed" => "; correct this machine's clock",
        "AuthorizationHeaderMalformed" => "; check storage.region",
        "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" => {
            "; set storage.style = \"virtual-host\""
        }
        _ => "",
    }
}

/// Returns the text of the first XML element with this name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}
