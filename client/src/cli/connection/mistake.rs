//! Finds the mistakes in connecting that no retry can mend: the wrong port, or the wrong TLS flags.

use std::io;
use std::time::Duration;

use atelier_client::{Answer, Survey};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::context::{Context, PATIENCE_ASK};
use crate::cli::failure::{Exit, Failure};

/// A web server responds at once.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Enough for the head and an error.
const RESPONSE_BYTES_MAX: u64 = 512;
const HTTP_1_REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";
/// A client's preface with empty settings. A server's own settings follow. Source: RFC 9113, 3.4.
const HTTP_2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of a settings frame, which is its fourth byte.
const SETTINGS: u8 = 4;
/// How a node and nginx refuse a request without TLS.
const TLS_ONLY: [&str; 2] = [r#""code":"tls""#, "sent to HTTPS port"];

#[derive(Clone, Copy)]
enum Mistake {
    HttpPort,
    MissingCa,
    WrongCa,
    WrongName,
    Expired,
    OwnExpired,
    NeedlessCa,
}

/// What rustls says of a failed handshake. The library's errors carry it only as text.
const HANDSHAKES: [(&str, Mistake); 7] = [
    ("NoApplicationProtocol", Mistake::HttpPort),
    ("UnknownIssuer", Mistake::WrongCa),
    ("BadSignature", Mistake::WrongCa),
    ("certificate not valid for name", Mistake::WrongName),
    ("certificate expired", Mistake::Expired),
    ("CertificateExpired", Mistake::OwnExpired),
    ("InvalidContentType", Mistake::NeedlessCa),
];

/// Returns the first mistake that explains why an endpoint has not responded.
pub(super) async fn first(context: &Context, survey: &Survey) -> Option<Failure> {
    each(context, survey).await.into_iter().flatten().next()
}

/// Returns once a command's first request has failed because of a mistake at every endpoint.
pub(crate) async fn everywhere(context: &Context) -> Failure {
    context.first_request_failed().await;
    if let Ok(client) = context.any_client(PATIENCE_ASK) {
        let mistakes: Option<Vec<_>> =
            each(context, &client.survey().await).await.into_iter().collect();
        if let Some(first) = mistakes.into_iter().flatten().next() {
            return first;
        }
    }
    std::future::pending().await
}

async fn each(context: &Context, survey: &Survey) -> Vec<Option<Failure>> {
    let of_answer = async |answer: &Answer| Some(find(context, answer).await?.at(&answer.address));
    join_all(survey.answers.iter().map(of_answer)).await
}

async fn find(context: &Context, answer: &Answer) -> Option<Mistake> {
    let error = answer.status.as_ref().err()?.to_string();
    if !context.connection.tls.are_none() {
        return HANDSHAKES.into_iter().find_map(|(text, it)| error.contains(text).then_some(it));
    }

    let response = probe(&answer.address, HTTP_1_REQUEST, RESPONSE_BYTES_MAX).await;
    let response = String::from_utf8_lossy(&response);
    if TLS_ONLY.iter().any(|text| response.contains(text)) {
        return Some(Mistake::MissingCa);
    }

    // A proxy for gRPC speaks both versions, and may have a node again in a moment.
    let is_http_1_only = response.starts_with("HTTP/")
        && probe(&answer.address, HTTP_2_PREFACE, 4).await.last() != Some(&SETTINGS);
    is_http_1_only.then_some(Mistake::HttpPort)
}

/// Returns the start of the response to a request without TLS; nothing if there is none.
async fn probe(endpoint: &str, request: &[u8], bytes_max: u64) -> Vec<u8> {
    let place = endpoint.split_once("://").map_or(endpoint, |(_, place)| place);
    let exchange = async {
        let mut stream = TcpStream::connect(place.trim_end_matches('/')).await?;
        stream.write_all(request).await?;
        let mut response = Vec::new();
        stream.take(bytes_max).read_to_end(&mut response).await?;
        io::Result::Ok(response)
    };
    timeout(PROBE_TIMEOUT, exchange).await.ok().and_then(Result::ok).unwrap_or_default()
}

impl Mistake {
    fn at(self, endpoint: &str) -> Failure {
        let (cause, remedy) = match self {
            Self::HttpPort => (
                "is an HTTP port",
                "use the node's gRPC port (`listen.grpc`), which is 7861 if HTTP is on 7860, and \
                 forward that port too in a tunnel",
            ),
            Self::MissingCa => (
                "uses TLS, and no CA certificate was given",
                "pass the cluster's ca.pem as --ca FILE or ATELIER_CA",
            ),
            Self::WrongCa => (
                "has a certificate from another CA than the one given",
                "pass this cluster's own ca.pem as --ca FILE or ATELIER_CA",
            ),
            Self::WrongName => (
                "has a certificate for another host name",
                "use the node's advertised address, or add this name with `atelier deploy \
                 certificate`",
            ),
            Self::Expired => (
                "has a certificate that has expired",
                "issue a new one with `atelier deploy certificate`; a node reloads its files \
                 within seconds",
            ),
            Self::OwnExpired => (
                "refuses this client's certificate, which has expired",
                "issue a new one with `atelier deploy certificate`",
            ),
            Self::NeedlessCa => (
                "does not use TLS, but a CA certificate was given",
                "leave out --ca, ATELIER_CA or the context's CA",
            ),
        };
        Failure::new(Exit::Unavailable, format!("{endpoint} {cause}")).hint(remedy)
    }
}
