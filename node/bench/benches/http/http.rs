//! One connection to an HTTP port, kept between calls, without a library that has costs of its own.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

/// A connection; one call at a time.
pub(crate) struct Door(Mutex<BufStream<TcpStream>>);

impl Door {
    pub(crate) async fn connect(port: u16) -> Door {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        socket.set_nodelay(true).expect("a socket");
        Door(Mutex::new(BufStream::new(socket)))
    }

    /// Asks for a picture as an image tool does, and reads it.
    pub(crate) async fn draw(&self, prompt: &str) -> Result<(), String> {
        let body = format!("{{\"prompt\":\"{prompt}\"}}");
        let (status, answer) = self.call(&body).await.map_err(|error| error.to_string())?;
        let is_drawn = status == 200 && answer.contains("\"images\":[\"");
        if is_drawn { Ok(()) } else { Err(format!("{status}: {answer}")) }
    }

    async fn call(&self, body: &str) -> std::io::Result<(u16, String)> {
        let mut socket = self.0.lock().await;
        let head =
            "POST /sdapi/v1/txt2img HTTP/1.1\r\nHost: bench\r\nContent-Type: application/json";
        let call = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        socket.write_all(call.as_bytes()).await?;
        socket.flush().await?;
        let (mut status, mut length, mut line) = (0, 0, String::new());
        loop {
            line.clear();
            socket.read_line(&mut line).await?;
            let text = line.trim().to_ascii_lowercase();
            if text.is_empty() {
                break;
            }
            if status == 0 {
                status = text.split(' ').nth(1).and_then(|word| word.parse().ok()).unwrap_or(0);
            }
            if let Some(number) = text.strip_prefix("content-length:") {
                length = number.trim().parse().unwrap_or(0);
            }
        }
        let mut answer = vec![0; length];
        socket.read_exact(&mut answer).await?;
        Ok((status, String::from_utf8(answer).map_err(std::io::Error::other)?))
    }
}
