//! A mock collector receives the trace of an event, from receipt to destination.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::support::{Application, ORDERS, Server, Start, eventually, hook, order};

const SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";
const CALLER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

fn start(collector: &Application, application: &Application, settings: &str) -> Server {
    let (trace, there) = (collector.port(), application.port());
    let config = format!(
        "[trace]\nendpoint = \"http://127.0.0.1:{trace}/v1/traces\"\nheaders = {{ x-team = \"env:TEAM\" }}\n{settings}\n{ORDERS}\n\
         [[source.effect]]\nkind = \"message\"\nto = \"there\"\n\n[[destination]]\nid = \"there\"\nkind = \"http\"\n \
         url = \"http://127.0.0.1:{there}/events\"\nsecret = \"env:APPLICATION_SECRET\"\n"
    );
    Start::new(&config)
        .env("APPLICATION_SECRET", SECRET)
        .env("TEAM", "payments")
        .serve()
}

/// Returns the spans that a collector has, by their names.
fn spans(collector: &Application) -> BTreeMap<String, Value> {
    collector
        .asked()
        .into_iter()
        .map(|one| serde_json::from_str::<Value>(&one["body"]).unwrap())
        .flat_map(|body| {
            let scopes = body["resourceSpans"][0]["scopeSpans"].clone();
            scopes[0]["spans"].as_array().cloned().unwrap_or_default()
        })
        .map(|span| (span["name"].as_str().unwrap().to_owned(), span))
        .collect()
}

fn attribute<'s>(span: &'s Value, key: &str) -> &'s Value {
    span["attributes"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["key"] == key)
        .map_or(&Value::Null, |one| &one["value"]["stringValue"])
}

#[test]
fn an_event_has_one_trace() {
    let collector = Application::answering(0, |_| 200);
    let application = Application::start(Duration::ZERO);
    let mut server = start(&collector, &application, "format = \"json\"");
    let reply = hook("e", order("o", 1, "paid"))
        .header("traceparent", CALLER)
        .send(&server);
    assert_eq!(reply.says(), "202 accepted");
    eventually("it is handed on", || application.asked().len() == 1);
    // Shutdown flushes the remaining spans.
    server.terminate();
    server.wait_ended();
    let spans = spans(&collector);
    let names: Vec<&str> = spans.keys().map(String::as_str).collect();
    assert_eq!(
        names,
        ["apply orders", "receive orders", "send there", "wait"]
    );
    let receive = &spans["receive orders"];
    assert_eq!(receive["parentSpanId"], "b7ad6b7169203331");
    for (name, span) in &spans {
        assert_eq!(
            span["traceId"], "0af7651916cd43dd8448eb211c80319c",
            "{name}"
        );
        assert_eq!(attribute(span, "event_id"), "e", "{name}");
        if name != "receive orders" {
            assert_eq!(span["parentSpanId"], receive["spanId"], "{name}");
        }
    }
    let passed_on = &application.asked()[0]["traceparent"];
    let own = format!(
        "0af7651916cd43dd8448eb211c80319c-{}",
        receive["spanId"].as_str().unwrap()
    );
    assert!(passed_on.contains(&own), "{passed_on}");
    assert_eq!(collector.asked()[0]["x-team"], "payments");
}

#[test]
fn traces_are_sampled_and_an_unreachable_collector_is_harmless() {
    let collector = Application::answering(0, |_| 503);
    let application = Application::start(Duration::ZERO);
    let mut server = start(&collector, &application, "sample = 0.0");
    let traced = hook("traced", order("a", 1, "paid")).header("traceparent", CALLER);
    for hook in [hook("hidden", order("hidden", 1, "paid")), traced] {
        assert_eq!(hook.send(&server).says(), "202 accepted");
    }
    eventually("both are handed on", || application.asked().len() == 2);
    server.terminate();
    assert!(server.wait_ended().success());
    let bodies: String = collector
        .asked()
        .iter()
        .map(|one| one["body"].as_str())
        .collect();
    assert!(
        bodies.contains("traced") && !bodies.contains("hidden"),
        "{bodies:?}"
    );
    let config = format!("[trace]\nendpoint = \"collector\"\n{ORDERS}");
    assert!(Start::new(&config).refusal().contains("trace.endpoint"));
}
