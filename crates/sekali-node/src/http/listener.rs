//! Accepts connections and speaks HTTP over them.

use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use axum::Router;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use sekali_http::receive::MemoryBudget;
use sekali_model::supervisor::Supervisor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_io_timeout::TimeoutStream;

use super::head::HeadMeter;
use crate::config::ServerConfig;
use crate::tls::Tls;

/// Failures to accept that are closer together than this are one outage, and are logged once.
const ONE_OUTAGE: Duration = Duration::from_secs(60);

/// A router, and the memory budget for request heads.
/// Both can be replaced while connections are open.
#[derive(Clone, Default)]
pub(crate) struct Routes(Arc<RwLock<(Router, Option<MemoryBudget>)>>);

impl Routes {
    /// Replaces the router for all later requests.
    pub(crate) fn replace(&self, router: Router, memory: Option<MemoryBudget>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = (router, memory);
    }

    /// Drops the router, and the state that it holds.
    pub(crate) fn clear(&self) {
        self.replace(Router::new(), None);
    }

    fn current(&self) -> RwLockReadGuard<'_, (Router, Option<MemoryBudget>)> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The server for one address.
pub(crate) struct Listener {
    pub(crate) routes: Routes,
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) config: ServerConfig,
    pub(crate) max_connections: usize,
    pub(crate) supervisor: Supervisor,
}

impl Listener {
    /// Serves connections until `stop` is set, then gives the open ones `drain` to finish.
    pub(crate) async fn serve(self, socket: TcpListener, mut stop: watch::Receiver<bool>) {
        let slots = Arc::new(Semaphore::new(self.max_connections));
        let graceful = GracefulShutdown::new();
        let listener = Arc::new(self);
        tokio::select! {
            () = listener.supervisor.clone().keep("listener", || listener.accept(&socket, &slots, &graceful)) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }

        drop(socket);
        let drain = Duration::from(listener.config.drain);
        if tokio::time::timeout(drain, graceful.shutdown())
            .await
            .is_err()
        {
            tracing::warn!(
                target: "sekali::http::listener",
                event = "listener.drain_timed_out",
                ?drain,
                "connections were still open after server.drain"
            );
        }
    }

    async fn accept(
        self: &Arc<Self>,
        socket: &TcpListener,
        slots: &Arc<Semaphore>,
        graceful: &GracefulShutdown,
    ) {
        let mut failed_at = None::<Instant>;
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match socket.accept().await {
                Ok((stream, remote)) => {
                    let (listener, watcher) = (self.clone(), graceful.watcher());
                    tokio::spawn(async move {
                        listener.open(stream, remote, watcher).await;
                        drop(slot);
                    });
                }
                // The process is out of file descriptors, or the client has already disconnected.
                Err(error) => {
                    if failed_at
                        .replace(Instant::now())
                        .is_none_or(|last| last.elapsed() > ONE_OUTAGE)
                    {
                        tracing::warn!(target: "sekali::http::listener", event = "listener.accept_failed", %error, "a connection could not be accepted");
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn open(&self, stream: TcpStream, remote: SocketAddr, watcher: Watcher) {
        let within = self.config.header_timeout.into();
        // Without this, a small answer would wait until the previous one is acknowledged (Nagle's
        // algorithm).
        let _ = stream.set_nodelay(true);
        // A client that never reads its answers loses its connection.
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(within));
        let stream = Box::pin(stream);

        let Some(tls) = &self.tls else {
            return self.serve_connection(stream, remote, watcher).await;
        };
        if let Ok(Ok(stream)) = tokio::time::timeout(within, tls.acceptor().accept(stream)).await {
            self.serve_connection(stream, remote, watcher).await;
        }
    }

    /// Serves HTTP until the connection ends.
    /// Errors are ignored: the client causes them, and requests are recorded elsewhere.
    async fn serve_connection(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        remote: SocketAddr,
        watcher: Watcher,
    ) {
        let routes = self.routes.clone();
        let meter = HeadMeter::new(self.routes.current().1.as_ref());
        let stream = TokioIo::new(meter.around(stream));
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(remote);
            let paused = meter.pause();
            let mut router = routes.current().0.clone();
            async move {
                let _paused = paused;
                tower::Service::call(&mut router, request).await
            }
        });

        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Duration::from(self.config.header_timeout))
            .max_buf_size(self.config.max_head.0)
            .serve_connection(stream, service);
        let _ = watcher.watch(connection).await;
    }
}
