//! Accepts gRPC connections, and closes those that send nothing.

use atelier_http::{Quiet, Seat};
use futures_util::{Stream, StreamExt};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// Above so many connections each new one ends another that has said nothing yet, the one that came first. Nobody is turned
/// away, since peers come by this port too; the system's own bound is the last.
const GUESTS_MANY: usize = 8_192;
/// For the first words of a client; then its connection is closed.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A connection.
pub(super) struct Guest<S> {
    socket: S,
    seat: Arc<Seat>,
    /// Comes when it has been silent for too long; none once it has spoken.
    silence: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    _counted: Arc<()>,
}

/// Lets connections in.
pub(super) fn guests<S>(
    incoming: impl Stream<Item = io::Result<S>>,
) -> impl Stream<Item = io::Result<Guest<S>>> {
    let (quiet, counted) = (Arc::new(Quiet::default()), Arc::new(()));
    incoming.map(move |socket| {
        if Arc::strong_count(&counted) > GUESTS_MANY {
            quiet.make_room();
        }
        socket.map(|socket| Guest::new(socket, &quiet, counted.clone()))
    })
}

impl<S> Guest<S> {
    fn new(socket: S, quiet: &Arc<Quiet>, counted: Arc<()>) -> Guest<S> {
        let seat = Seat::new(quiet.clone());
        let leave = seat.leave.clone();
        let silence = async move {
            // Nobody is there any more, or he has to give way.
            let _ = tokio::time::timeout(SILENCE_MAX, leave.cancelled()).await;
        };
        Guest { socket, seat, silence: Some(Box::pin(silence)), _counted: counted }
    }
}

impl<S: Connected> Connected for Guest<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.socket.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guest<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        if read.is_ready() {
            if self.silence.take().is_some() {
                self.seat.rise();
            }
            return read;
        }
        match &mut self.silence {
            Some(silence) => {
                silence.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
            None => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guest<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test(start_paused = true)]
    async fn who_says_nothing_is_let_go_and_who_came_first_gives_way() {
        let (mut speaks, one) = duplex(64);
        let (_silent, other) = duplex(64);
        let (_late, third) = duplex(64);
        let sockets = stream::iter([one, other, third].map(io::Result::Ok));
        let mut guests: Vec<_> =
            guests(sockets).map(|guest| guest.expect("let in")).collect().await;
        speaks.write_all(b"a").await.expect("sent");
        assert_eq!(guests[0].read_u8().await.expect("heard"), b'a');
        let quiet = guests[1].seat.quiet_of_tests();
        assert!(quiet.make_room());
        let gone = guests[1].read_u8().await.expect_err("it gives way, not the one that spoke");
        assert_eq!(gone.kind(), io::ErrorKind::TimedOut);
        let begun = tokio::time::Instant::now();
        guests[2].read_u8().await.expect_err("it says nothing");
        assert_eq!(begun.elapsed().as_secs(), SILENCE_MAX.as_secs());
    }
}
