//! Detects an endpoint that is a node's HTTP port instead of its gRPC port.

use std::io;
use std::time::Duration;

use atelier_client::{Error, Survey};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A web server answers at once; whoever does not is none.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Enough for the head and an error.
const RESPONSE_BYTES_MAX: u64 = 512;

/// Which port is meant, where a web server answers at one of the endpoints.
pub(crate) async fn hint(endpoints: &[String]) -> Option<String> {
    let looks = endpoints.iter().map(|endpoint| timeout(ANSWER_TIMEOUT, is_web(endpoint)));
    let answers = join_all(looks).await;
    let (web, _) =
        endpoints.iter().zip(answers).find(|(_, answer)| matches!(answer, Ok(Ok(true))))?;
    Some(advice(web))
}

/// The same for TLS, where an HTTP port refuses to negotiate HTTP/2.
pub(crate) fn hint_with_tls(survey: &Survey) -> Option<String> {
    let is_web = |error: &Error| format!("{error:?}").contains("NoApplicationProtocol");
    let web = survey.answers.iter().find(|it| it.status.as_ref().is_err_and(is_web))?;
    Some(advice(&web.address))
}

fn advice(endpoint: &str) -> String {
    format!(
        "{endpoint} is an HTTP port; use the node's gRPC port (`listen.grpc`), which is 7861 if \
         HTTP is on 7860, and forward that port too in a tunnel"
    )
}

async fn is_web(endpoint: &str) -> io::Result<bool> {
    let place = endpoint.split_once("://").map_or(endpoint, |(_, place)| place);
    let mut stream = TcpStream::connect(place.trim_end_matches('/')).await?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response).await?;
    let response = String::from_utf8_lossy(&response);
    // A port with TLS, whether for gRPC or HTTP, refuses plain requests with this code.
    Ok(response.starts_with("HTTP/") && !response.contains(r#""code":"tls""#))
}
