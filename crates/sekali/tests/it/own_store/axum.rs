//! The library embedded in an axum application: the webhook router and the idempotency layer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, StatusCode};
use axum::routing::post;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http_body_util::BodyExt as _;
use sekali_db::{Database, Store, StoreSettings};
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_http::receive::{Receiver, ReceiverOptions};
use sekali_model::event::StoredAnswer;
use sekali_sources::handler::{Event, Handled, Handler, Tx};
use sekali_sources::{Source, SourceDefinition, Sources};
use sekali_testkit::PATIENCE;
use sekali_testkit::postgres::Postgres;
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::sync::Notify;
use tower::ServiceExt as _;

use crate::support::{limits, settle};

#[path = "../../../examples/payments.rs"]
#[expect(dead_code, reason = "the test calls `start`, not `main`")]
mod example;

#[rustfmt::skip]
#[path = "../../../../../fixtures/released/0.1.5/embedding.rs"]
#[expect(dead_code, reason = "the test calls `start`, not `main`")]
mod released_example;

async fn engine(folder: &tempfile::TempDir, sources: Vec<Source>) -> Engine {
    let database = Database::Sqlite(folder.path().join("test.db"));
    let store = Store::open(StoreSettings::serving(database)).await.unwrap();
    let options = EngineOptions {
        limits: limits(),
        ..EngineOptions::new(Sources::new(sources).unwrap())
    };
    Engine::start(store, options).await.unwrap()
}

/// Sends a request to an application and returns status and body.
async fn ask(
    app: &Router,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (StatusCode, String) {
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let answer = app.clone().oneshot(request).await.unwrap();
    let (parts, body) = answer.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (parts.status, String::from_utf8(body.to_vec()).unwrap())
}

/// Answers with the number of times it has been called.
struct Count(AtomicUsize);

impl Handler for Count {
    type Payload = Value;

    async fn handle(&self, event: Event<Value>, _tx: &mut Tx<'_>) -> Handled {
        let calls = self.0.fetch_add(1, Ordering::SeqCst) + 1;
        Ok(StoredAnswer::json(
            &json!({ "calls": calls, "order": event.payload["order"] }),
        ))
    }
}

#[tokio::test]
async fn a_handler_answers_webhooks_in_an_application() {
    let config: SourceDefinition = serde_json::from_value(json!({
        "id": "shop",
        "mode": "sync",
        "unsigned": true,
        "map": { "event_id": "/id" },
    }))
    .unwrap();
    let none = |_: &str| Err("there are no secrets".to_owned());
    let source = Source::new(config, &none).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let source = source.handled_by(&[], Count(AtomicUsize::new(0)));
    let engine = engine(&folder, vec![source]).await;
    let webhooks = Receiver::new(&engine, patient_options()).unwrap();
    let app = Router::new().merge(webhooks.router());
    let expected = (StatusCode::OK, r#"{"calls":1,"order":7}"#.to_owned());
    for _ in 0..3 {
        let answer = ask(&app, "/hooks/shop", &[], r#"{"id":"e1","order":7}"#).await;
        assert_eq!(answer, expected);
    }
    let (status, _) = ask(&app, "/hooks/nobody", &[], "{}").await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    drop((app, webhooks));
    engine.stop(PATIENCE).await;
}

/// Returns the default options, with time limits that a busy machine does not reach.
fn patient_options() -> ReceiverOptions {
    ReceiverOptions {
        answer_within: PATIENCE,
        body_timeout: PATIENCE,
        ..ReceiverOptions::default()
    }
}

/// Returns the account that the request's token belongs to.
fn account(parts: &Parts) -> String {
    let token = parts.headers["authorization"].to_str().unwrap();
    token.split('.').next().unwrap().to_owned()
}

#[tokio::test]
async fn a_route_with_idempotency_does_its_work_once() {
    let folder = tempfile::tempdir().unwrap();
    let engine = engine(&folder, vec![Source::route("payments").unwrap()]).await;
    let webhooks = Receiver::new(&engine, patient_options()).unwrap();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let pay = async move |headers: HeaderMap, body: Bytes| {
        let body: Value = serde_json::from_slice(&body).unwrap();
        let call = counted.fetch_add(1, Ordering::SeqCst) + 1;
        // The client's credentials reach the route, but are never stored.
        assert!(
            headers["authorization"]
                .to_str()
                .unwrap()
                .starts_with("Bearer ")
        );
        let status = match body["fails"].as_bool() {
            Some(true) if call == 1 => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CREATED,
        };
        (
            status,
            json!({ "call": call, "amount": body["amount"] }).to_string(),
        )
    };
    let app = Router::new()
        .route("/payments", post(pay))
        .layer(webhooks.idempotent("payments", account).unwrap());
    let hooks = webhooks.router();
    let headers = |key| {
        [
            ("idempotency-key", key),
            ("authorization", "Bearer fake.1"),
            ("content-type", "application/json"),
        ]
    };
    // The first try fails, so only the second answer is stored.
    let body = r#"{"amount":5,"fails":true}"#;
    let (status, _) = ask(&app, "/payments", &headers("a"), body).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    let expected = (StatusCode::CREATED, r#"{"amount":5,"call":2}"#.to_owned());
    for _ in 0..3 {
        assert_eq!(ask(&app, "/payments", &headers("a"), body).await, expected);
    }
    // A client with a renewed token is still the same client.
    let mut renewed = headers("a");
    renewed[1] = ("authorization", "Bearer fake.2");
    assert_eq!(ask(&app, "/payments", &renewed, body).await, expected);
    // A key with another body, another key, and a request without one.
    let (status, _) = ask(&app, "/payments", &headers("a"), r#"{"amount":6}"#).await;
    assert_eq!(status, StatusCode::CONFLICT);
    ask(&app, "/payments", &headers("b"), r#"{"amount":6}"#).await;
    // A route's stored answers cannot be reached through the webhook router.
    let (status, _) = ask(&hooks, "/hooks/payments", &headers("a"), body).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    ask(&app, "/payments", &headers("c")[1..], r#"{"amount":6}"#).await;
    assert_eq!(calls.load(Ordering::SeqCst), 4);
    // The same key of another client is another request.
    let mut other = headers("a");
    other[1] = ("authorization", "Bearer other.1");
    ask(&app, "/payments", &other, r#"{"amount":7}"#).await;
    assert_eq!(calls.load(Ordering::SeqCst), 5);
    let stored = engine.store().database().to_string();
    let kept = std::fs::read(stored).unwrap();
    assert!(!kept.windows(11).any(|part| part == b"Bearer fake"));
    drop((app, hooks, webhooks));
    engine.stop(PATIENCE).await;
}

#[tokio::test]
async fn a_route_that_finishes_during_shutdown_stores_its_answer() {
    let folder = tempfile::tempdir().unwrap();
    let calls = Arc::new(AtomicUsize::new(0));
    let headers = [("idempotency-key", "k"), ("authorization", "Bearer fake.1")];
    for is_stopped in [true, false] {
        let engine = engine(&folder, vec![Source::route("payments").unwrap()]).await;
        let webhooks = Receiver::new(&engine, patient_options()).unwrap();
        let counted = calls.clone();
        let [began, may_finish] = <[Arc<Notify>; 2]>::default();
        let [begin, finishing] = [began.clone(), may_finish.clone()];
        let pay = async move || {
            begin.notify_one();
            finishing.notified().await;
            counted.fetch_add(1, Ordering::SeqCst).to_string()
        };
        let once = webhooks.idempotent("payments", account).unwrap();
        let app = Router::new().route("/payments", post(pay)).layer(once);
        let asked = ask(&app, "/payments", &headers, "{}");
        if is_stopped {
            // The client disconnects while its payment is in flight.
            tokio::select! {
                _ = asked => {}
                () = began.notified() => {}
            }
        } else {
            assert_eq!(asked.await, (StatusCode::OK, "0".to_owned()))
        }
        drop((app, webhooks));

        let finish_during_stop = async {
            settle().await;
            may_finish.notify_one();
        };
        tokio::join!(biased; engine.stop(PATIENCE), finish_during_stop);
    }
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_example_ships_an_order_once_on_postgres() {
    assert_ships_once(async |database, secret| {
        example::start(database, secret.into()).await.unwrap()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_released_example_ships_an_order_once_on_postgres() {
    assert_ships_once(async |database, secret| {
        released_example::start(database, secret.into())
            .await
            .unwrap()
    })
    .await;
}

async fn assert_ships_once(start: impl AsyncFn(Database, &'static str) -> (Engine, Router)) {
    const SECRET: &str = "a-secret-of-this-test";
    let postgres = Postgres::start(&[]);
    let url = postgres.database();
    // An application can pass its existing pool.
    let pool = sqlx::PgPool::connect(&url).await.unwrap();
    let (engine, app) = start(Database::from(&pool), SECRET).await;
    for sql in [
        "insert into orders values ('o-1', 'PENDING')",
        "insert into inventory values ('o-1', 10)",
    ] {
        sqlx::query(sql).execute(&pool).await.unwrap();
    }

    let body = r#"{"event_id":"e1","order_id":"o-1","status":"SUCCESS"}"#;
    let mut mac = Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).unwrap();
    mac.update(body.as_bytes());
    let signature = hex::encode(mac.finalize().into_bytes());
    let expected = r#"{"message":"Webhook processed successfully"}"#;
    let send = async || ask(&app, "/hooks/gateway", &[("x-signature", &signature)], body).await;

    // These programs have the default timeouts, after which a sender has to come again.
    crate::support::eventually("it is answered", async || send().await.0 == StatusCode::OK).await;
    for _ in 0..3 {
        let (status, answer) = send().await;
        assert_eq!((status, answer.as_str()), (StatusCode::OK, expected));
    }

    let (status, _) = ask(&app, "/hooks/gateway", &[("x-signature", "00")], body).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    let stock: i64 = sqlx::query_scalar("select stock from inventory")
        .fetch_one(&pool)
        .await
        .unwrap();
    assert_eq!(stock, 9);
    drop(app);
    engine.stop(PATIENCE).await;
}
