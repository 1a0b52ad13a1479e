//! Classifies the errors of an S3 service.
//!
//! Only the code and the message of a response are reported. Its other fields may repeat the
//! request, including the session token.

use crate::names::Failure;
use atelier_ports::blobs::BlobFault;
use object_store::Error;
use object_store::client::HttpError;
use quick_xml::escape::unescape;
use reqwest::StatusCode;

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
    let cause = match error {
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => BlobFault::Denied,
        Error::NotFound { .. } => BlobFault::Missing,
        _ if chain().any(|error| error.is::<HttpError>()) => BlobFault::Unreachable,
        _ => BlobFault::Other,
    };
    describe(&text, cause, &innermost(error))
}

/// As [`failure`], for a response that is not a success.
pub(crate) fn failure_of_response(status: StatusCode, body: &str) -> Failure {
    let cause = match status {
        StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED => BlobFault::Denied,
        StatusCode::NOT_FOUND => BlobFault::Missing,
        _ => BlobFault::Other,
    };
    describe(body, cause, &format!("status {status}"))
}

/// As [`failure`], for a request that got no response.
pub(crate) fn failure_of_connection(error: &HttpError) -> Failure {
    describe("", BlobFault::Unreachable, &innermost(error))
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let last = std::iter::successors(Some(error), |error| error.source()).last();
    let text = last.unwrap_or(error).to_string();
    text.split(['<', '{', '\n']).next().unwrap_or_default().to_owned()
}

/// Uses the code and the message in `xml` where it has them, and else `cause` and `detail`.
fn describe(xml: &str, cause: BlobFault, detail: &str) -> Failure {
    let code = element(xml, "Code");
    let cause = code.and_then(fault_of).unwrap_or(cause);
    let detail = code.map_or(detail.to_owned(), |code| {
        let message = element(xml, "Message").unwrap_or_default();
        format!("{code}: {}{}", unescape(message).unwrap_or(message.into()), hint(code))
    });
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
        "PublicEndpointForbidden" => {
            "; use the internal endpoint, or your own domain with storage.style = \"custom-domain\""
        }
        "SecondLevelDomainForbidden" | "PathStyleDomainForbidden" => {
            "; set storage.style = \"virtual-host\""
        }
        _ => "",
    }
}

/// Returns the text of the first XML element with this name.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}
