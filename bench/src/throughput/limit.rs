//! The limit of the rate: what Sekali would reach on PostgreSQL if its own tables cost nothing.
//!
//! This program has Sekali's HTTP server, verifier and database code. It verifies and parses each
//! request, and upserts the user's rows in shared commits, before it answers. It stores no event,
//! so it also takes no fingerprint and compresses nothing. Sekali's receiver does both, so it could
//! not quite reach this rate.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::routing::post;
use http::{HeaderMap, StatusCode};
use sekali_db::error::StepContext as _;
use sekali_db::rows::{NativeStatement, ValueRows};
use sekali_db::{Conn, Database, Kind, Schema, Store, StoreSettings, Transaction, Value};
use sekali_model::clock::Clock;
use sekali_model::limits::Limits;
use sekali_verify::{NoDocuments, Rejection, Request, Verifier, Verify as _};
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::ceiling;
use crate::error::Result;

/// How many commits may be in flight, as in Sekali's admission.
const WRITERS: usize = 2;

/// The paths of the text columns, in the order of [`UPSERT`].
/// They are those of the example's effect.
const PATHS: [&str; 10] = [
    "/entity/entity_id",
    "/source/url",
    "/source/content_hash",
    "/source/title",
    "/data/summary",
    "/data/authors",
    "/data/citations",
    "/source/published_at",
    "/event_id",
    "/occurred_at",
];

static UPSERT: NativeStatement = NativeStatement::new(
    &[
        ("version", Kind::Int),
        ("id", Kind::Key),
        ("url", Kind::Text),
        ("hash", Kind::Text),
        ("title", Kind::Text),
        ("summary", Kind::Text),
        ("authors", Kind::Text),
        ("citations", Kind::Text),
        ("published_at", Kind::Text),
        ("event_id", Kind::Text),
        ("occurred_at", Kind::Text),
    ],
    "written as (
        insert into research_documents as d
        select distinct on (id) id, version, url, hash, title, summary, authors, citations, published_at, event_id, occurred_at
        from v order by id, version desc
        on conflict (entity_id) do update set current_source_version = excluded.current_source_version,
            source_url = excluded.source_url, source_content_hash = excluded.source_content_hash, title = excluded.title,
            summary = excluded.summary, authors = excluded.authors, citations = excluded.citations,
            published_at = excluded.published_at, last_event_id = excluded.last_event_id, updated_at = excluded.updated_at
        where d.current_source_version < excluded.current_source_version)
    select 1",
);

struct DocumentRow {
    version: i64,
    texts: [Option<String>; PATHS.len()],
}

/// A row, and the channel that tells its request of the commit.
type QueuedRow = (DocumentRow, oneshot::Sender<()>);

struct Receiver {
    verifier: Verifier,
    queue: mpsc::Sender<QueuedRow>,
}

/// Serves at `PORT` for `DATABASE_URL`, until its standard input ends.
pub(crate) fn run() -> Result<()> {
    #[expect(clippy::disallowed_methods, reason = "the benchmark has no config")]
    let variable = |name| std::env::var(name).map_err(|_| format!("{name} is not set"));
    let address = format!("127.0.0.1:{}", variable("PORT")?);
    let mut settings = StoreSettings::beside(Database::parse(&variable("DATABASE_URL")?)?);
    settings.schema = Schema::Any;

    let runtime = tokio::runtime::Runtime::new()?;
    let store = runtime.block_on(Store::open(settings))?;
    let (queue, queued) = mpsc::channel(1024);
    let queued = Arc::new(Mutex::new(queued));
    for _ in 0..WRITERS {
        runtime.spawn(keep_writing(store.clone(), queued.clone()));
    }

    let verifier = ceiling::verifier()?;
    let router = axum::Router::new()
        .route("/hooks/research", post(answer))
        .with_state(Arc::new(Receiver { verifier, queue }));
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address))?;
    runtime.spawn(axum::serve(listener, router).into_future());

    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    Ok(())
}

async fn answer(
    State(receiver): State<Arc<Receiver>>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let request = Request::post(&headers, &body);
    match receiver
        .verifier
        .verify(&request, Clock::System.now_ms(), &NoDocuments)
    {
        Ok(_) => {}
        Err(Rejection::Stale(_)) => return StatusCode::BAD_REQUEST,
        Err(_) => return StatusCode::UNAUTHORIZED,
    }
    let Some(row) = read_row(&body) else {
        return StatusCode::BAD_REQUEST;
    };

    let (committed, commit) = oneshot::channel();
    if receiver.queue.send((row, committed)).await.is_ok() && commit.await.is_ok() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

fn read_row(body: &[u8]) -> Option<DocumentRow> {
    let event: serde_json::Value = serde_json::from_slice(body).ok()?;
    let text = |path| {
        let value = event.pointer(path)?;
        Some(
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned),
        )
    };
    Some(DocumentRow {
        version: event.pointer("/entity/source_version")?.as_i64()?,
        texts: PATHS.map(text),
    })
}

/// Commits together whatever has arrived during the previous commit.
/// After an error, the requests are answered 503.
async fn keep_writing(store: Store, queued: Arc<Mutex<mpsc::Receiver<QueuedRow>>>) {
    let batch_len = Limits::default().admission_batch_len;
    loop {
        let mut batch = Vec::new();
        if queued.lock().await.recv_many(&mut batch, batch_len).await == 0 {
            return;
        }

        let (rows, requests): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
        if store.write_autocommit(UpsertDocuments(rows)).await.is_ok() {
            for request in requests {
                let _ = request.send(());
            }
        }
    }
}

struct UpsertDocuments(Vec<DocumentRow>);

impl Transaction for UpsertDocuments {
    type Output = ();
    const STEP: &'static str = "upsert the documents";

    async fn run(&self, conn: &mut Conn<'_>) -> sekali_db::error::Result<()> {
        let mut rows = ValueRows::with_capacity(1 + PATHS.len(), self.0.len());
        for row in &self.0 {
            let texts = row.texts.iter().map(|text| text.as_deref().into());
            rows.push_values(std::iter::once(Value::Int(row.version)).chain(texts));
        }
        let written = conn.run_native(&UPSERT, &rows, |_| Ok(())).await;
        written.step(Self::STEP).map(drop)
    }
}
