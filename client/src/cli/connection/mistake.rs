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

#[derive(Clone, Copy)]
enum Mistake {
    HttpPort,
    MissingCa,
    WrongCa,
    WrongName,
    Expired,
    NeedlessCa,
}

/// What rustls says of a failed handshake. The library's errors carry it only as text.
const HANDSHAKES: [(&str, Mistake); 6] = [
    ("NoApplicationProtocol", Mistake::HttpPort),
    ("UnknownIssuer", Mistake::WrongCa),
    ("BadSignature", Mistake::WrongCa),
    ("certificate not valid for name", Mistake::WrongName),
    ("certificate expired", Mistake::Expired),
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
    let probed = timeout(PROBE_TIMEOUT, probe(&answer.address)).await;
    let response = probed.ok().and_then(Result::ok).unwrap_or_default();

    // A port with TLS, whether for gRPC or HTTP, refuses a plain request with this code.
    let has_tls = response.contains(r#""code":"tls""#);
    if response.starts_with("HTTP/") && !has_tls {
        return Some(Mistake::HttpPort);
    }
    if has_tls && context.connection.tls.are_none() {
        return Some(Mistake::MissingCa);
    }
    HANDSHAKES.into_iter().find_map(|(text, mistake)| error.contains(text).then_some(mistake))
}

/// Returns the start of the response to a plain HTTP request.
async fn probe(endpoint: &str) -> io::Result<String> {
    let place = endpoint.split_once("://").map_or(endpoint, |(_, place)| place);
    let mut stream = TcpStream::connect(place.trim_end_matches('/')).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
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
            Self::NeedlessCa => (
                "does not use TLS, but a CA certificate was given",
                "leave out --ca, ATELIER_CA or the context's CA",
            ),
        };
        Failure::new(Exit::Unavailable, format!("{endpoint} {cause}")).hint(remedy)
    }
}
