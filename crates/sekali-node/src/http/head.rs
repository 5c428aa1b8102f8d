//! Counts request heads (the request line and headers) against the memory budget.
//!
//! The HTTP library does not report how much of a head it has buffered. However, all bytes that it
//! reads between an answer and the next request belong to a head, and it reads more only while the
//! head is incomplete.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use sekali_http::receive::{MemoryBudget, MemoryShare};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How much of a head is not counted, because every connection has a buffer of this size anyway.
/// Providers' heads are smaller, so they are read even if the budget is used up.
const FREE_BYTES: usize = 8 << 10;

/// Measures the heads of one connection.
/// The connection holds its share of the budget until it ends, as it does its buffer.
#[derive(Clone)]
pub(super) struct HeadMeter(Arc<Mutex<MeterState>>);

struct MeterState {
    /// How much of a head was read. `None` while a request is being answered.
    read: Option<usize>,
    share: Option<MemoryShare>,
}

impl HeadMeter {
    pub(super) fn new(budget: Option<&MemoryBudget>) -> Self {
        Self(Arc::new(Mutex::new(MeterState {
            read: Some(0),
            share: budget.map(MemoryBudget::hold),
        })))
    }

    pub(super) fn around<S>(&self, stream: S) -> MeteredStream<S> {
        MeteredStream {
            stream,
            meter: self.clone(),
        }
    }

    /// Stops counting until the returned guard is dropped.
    pub(super) fn pause(&self) -> MeterPause {
        self.state().read = None;
        MeterPause(self.clone())
    }

    fn state(&self) -> MutexGuard<'_, MeterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct MeterPause(HeadMeter);

impl Drop for MeterPause {
    fn drop(&mut self) {
        self.0.state().read = Some(0);
    }
}

/// A stream whose reads fail if the memory budget has no room for the head that is being read.
pub(super) struct MeteredStream<S> {
    stream: S,
    meter: HeadMeter,
}

impl<S: AsyncRead + Unpin> AsyncRead for MeteredStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, meter } = self.get_mut();
        let MeterState { read, share } = &mut *meter.state();
        // The unfilled part of the buffer uses memory too.
        if let (Some(read @ FREE_BYTES..), Some(share)) = (*read, share)
            && !share.grow_to(read + buffer.remaining())
        {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        let before = buffer.filled().len();
        let polled = Pin::new(stream).poll_read(cx, buffer);
        *read = read.map(|read| read + buffer.filled().len() - before);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MeteredStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
