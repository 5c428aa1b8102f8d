//! The bytes of one connection, and the facts about it that hyper-util's pool does not keep.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What a connection shares with the requests that use it.
pub(super) struct StreamState {
    pub(super) opened_at: Instant,
    /// Whether a response has arrived on this connection.
    pub(super) has_answered: AtomicBool,
    /// Makes writes fail. hyper sends the rest of a cancelled request before it closes the
    /// connection, so a server that has stopped reading would otherwise keep the socket and the
    /// body alive.
    pub(super) is_abandoned: AtomicBool,
}

impl StreamState {
    pub(super) fn of(connection: &Connected) -> Option<Arc<Self>> {
        let mut extras = http::Extensions::new();
        connection.get_extras(&mut extras);
        extras.remove()
    }
}

trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// A connection with or without TLS.
pub struct Stream {
    io: Pin<Box<dyn Io>>,
    state: Arc<StreamState>,
}

impl Stream {
    pub(super) fn new(io: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self {
            io: Box::pin(io),
            state: Arc::new(StreamState {
                opened_at: Instant::now(),
                has_answered: AtomicBool::new(false),
                is_abandoned: AtomicBool::new(false),
            }),
        }
    }

    fn writer(&mut self) -> io::Result<Pin<&mut dyn Io>> {
        if self.state.is_abandoned.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(self.io.as_mut())
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.state.clone())
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer()?.poll_shutdown(cx)
    }
}
