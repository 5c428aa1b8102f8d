//! The ceiling: an axum handler that verifies the signature and answers, and stores nothing.

use std::io::BufRead as _;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use http::{HeaderMap, StatusCode};
use sekali_model::clock::Clock;
use sekali_verify::{
    NoDocuments, Request, Scheme, Secret, Settings, Verifier, Verify as _, Window,
};

use crate::error::Result;
use crate::quiet::Usage;
use crate::request::SECRET;

/// A running ceiling.
pub(crate) struct Ceiling {
    child: Child,
    pub(crate) address: SocketAddr,
}

impl Ceiling {
    pub(crate) fn start() -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("ceiling")
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        std::io::BufReader::new(child.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        Ok(Self {
            child,
            address: line.trim().parse()?,
        })
    }

    /// Returns the processor usage so far.
    pub(crate) fn usage(&self) -> Usage {
        Usage::now(self.child.id(), &[])
    }
}

impl Drop for Ceiling {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Serves until the process is killed.
pub(crate) fn run() -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?
        .block_on(async {
            let router = axum::Router::new()
                .route("/hooks/research", post(answer))
                .with_state(Arc::new(verifier()?));
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
            println!("{}", listener.local_addr()?);
            axum::serve(listener, router).await?;
            Ok(())
        })
}

/// Returns the verifier of the example's source.
pub(crate) fn verifier() -> Result<Verifier> {
    let window = Window {
        past_ms: 300_000,
        future_ms: 300_000,
    };
    let (schemes, secrets) = ([Scheme::standard()], [Secret::new(SECRET)?]);
    Ok(Verifier::new(
        &schemes,
        &secrets,
        Settings::default(),
        window,
    )?)
}

async fn answer(
    State(verifier): State<Arc<Verifier>>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let now_ms = Clock::System.now_ms();
    match verifier.verify(&Request::post(&headers, &body), now_ms, &NoDocuments) {
        Ok(_) => StatusCode::ACCEPTED,
        Err(_) => StatusCode::UNAUTHORIZED,
    }
}
