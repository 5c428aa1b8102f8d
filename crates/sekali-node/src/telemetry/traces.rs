//! Exports traces over OTLP. One trace follows an event from its delivery to each destination.
//!
//! The context of the delivery's span is stored with the event. Later work joins that trace,
//! whether it happens in this process, another node or a destination. Spans are built afterwards,
//! from the engine's reports.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status as SpanStatus, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{
    BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor as _,
};
use sekali_http::applications::Applications;
use sekali_model::clock::Clock;
use sekali_model::observer::{DeliveryAttempt, Observer, Received, Settled};
use sekali_model::reason::Status;
use sekali_model::timings::Timeout;
use sekali_sources::forward::{Call, Forwarder as _};
use tokio::runtime::Handle;

use super::floods::should_log;
use crate::config::{Config, TraceFormat};

/// The time limit for one export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for the last export.
/// It is shorter because the shutdown has already had its drain time.
const SHUTDOWN_TIMEOUT: Timeout = Timeout::seconds(3);

/// Builds spans, and exports them in batches.
pub(crate) struct Traces {
    processor: BatchSpanProcessor,
    sample: f64,
}

impl Traces {
    /// Starts the exporter, if a collector is configured.
    pub(crate) fn start(config: &Config) -> anyhow::Result<Option<Self>> {
        let Some(trace) = &config.trace else {
            return Ok(None);
        };
        let headers: HashMap<String, String> = trace.headers(config)?.into_iter().collect();
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(ExportClient {
                runtime: Handle::current(),
                client: Arc::new(Applications::new()?),
            })
            .with_protocol(match trace.format {
                TraceFormat::Protobuf => Protocol::HttpBinary,
                TraceFormat::Json => Protocol::HttpJson,
            })
            .with_endpoint(&trace.endpoint)
            .with_headers(headers)
            .build()?;
        let mut processor = BatchSpanProcessor::builder(exporter).build();
        let service = Resource::builder().with_service_name(trace.service.clone());
        processor.set_resource(&service.build());
        Ok(Some(Self {
            processor,
            sample: trace.sample,
        }))
    }

    /// Exports the remaining spans.
    pub(crate) fn finish(&self) {
        if let Err(error) = self.processor.shutdown_with_timeout(SHUTDOWN_TIMEOUT.get()) {
            tracing::warn!(target: "sekali::telemetry::traces", event = "trace.flush_failed", %error, "the last traces could not be sent");
        }
    }

    /// Queues a finished span, if its trace is sampled.
    fn add(&self, span: TraceSpan<'_>) {
        let (context, parent) = match span.context {
            Some(context) => (context, span.parent),
            None => {
                let Some(parent) = span.parent else { return };
                let id = SpanId::from(fastrand::u64(1..));
                (TraceContext { span: id, ..parent }, Some(parent))
            }
        };
        if !context.flags.is_sampled() {
            return;
        }

        let now = Duration::from_millis(Clock::System.now_ms().try_into().unwrap_or(0));
        let end = SystemTime::UNIX_EPOCH + now - seconds(span.ended_secs_ago);
        let attributes = span
            .attributes
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| KeyValue::new(key, value.into_owned()));

        self.processor.on_end(SpanData {
            span_context: SpanContext::new(
                context.trace,
                context.span,
                context.flags,
                false,
                TraceState::NONE,
            ),
            parent_span_id: parent.map_or(SpanId::INVALID, |parent| parent.span),
            parent_span_is_remote: span.context.is_some(),
            span_kind: span.kind,
            name: span.name.into(),
            start_time: end - seconds(span.duration_secs),
            end_time: end,
            attributes: attributes.collect(),
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: match span.problem {
                Some(problem) => SpanStatus::error(problem.to_owned()),
                None => SpanStatus::Unset,
            },
            instrumentation_scope: InstrumentationScope::builder("sekali").build(),
        });
    }
}

fn seconds(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

/// A finished span, before conversion to OpenTelemetry's type.
struct TraceSpan<'s> {
    name: String,
    kind: SpanKind,
    /// The span's context, if it was already assigned. Otherwise one is derived from `parent`.
    context: Option<TraceContext>,
    parent: Option<TraceContext>,
    attributes: Vec<(&'static str, Cow<'s, str>)>,
    duration_secs: f64,
    ended_secs_ago: f64,
    problem: Option<&'s str>,
}

/// A W3C trace context: <https://www.w3.org/TR/trace-context/#traceparent-header>.
#[derive(Clone, Copy)]
struct TraceContext {
    trace: TraceId,
    span: SpanId,
    flags: TraceFlags,
}

impl TraceContext {
    fn read(text: Option<&str>) -> Option<Self> {
        let mut parts = text?.split('-').skip(1);
        let trace = TraceId::from_hex(parts.next()?).ok()?;
        let span = SpanId::from_hex(parts.next()?).ok()?;
        let flags = u8::from_str_radix(parts.next()?, 16).ok()?;
        let is_valid = trace != TraceId::INVALID && span != SpanId::INVALID;
        is_valid.then_some(Self {
            trace,
            span,
            flags: TraceFlags::new(flags),
        })
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flags = self.flags.to_u8();
        write!(f, "00-{}-{}-{flags:02x}", self.trace, self.span)
    }
}

impl Observer for Traces {
    fn trace(&self, caller: Option<&str>) -> Option<String> {
        let caller = TraceContext::read(caller);
        let new_trace = || TraceContext {
            trace: TraceId::from(fastrand::u128(1..)),
            span: SpanId::INVALID,
            flags: if fastrand::f64() < self.sample {
                TraceFlags::SAMPLED
            } else {
                TraceFlags::NOT_SAMPLED
            },
        };
        let context = TraceContext {
            span: SpanId::from(fastrand::u64(1..)),
            ..caller.unwrap_or_else(new_trace)
        };
        Some(context.to_string())
    }

    fn received(&self, received: Received<'_>) {
        let Some(context) = TraceContext::read(received.traceparent) else {
            return;
        };
        let text = |text: Option<&'static str>| Cow::Borrowed(text.unwrap_or_default());
        self.add(TraceSpan {
            name: format!("receive {}", received.source),
            kind: SpanKind::Server,
            context: Some(context),
            parent: TraceContext::read(received.caller),
            attributes: vec![
                ("event_id", received.event_id.unwrap_or_default().into()),
                ("event_type", received.event_type.unwrap_or_default().into()),
                ("entity_id", received.entity_id.unwrap_or_default().into()),
                ("outcome", received.outcome.code().into()),
                ("reason", text(received.reason.map(|reason| reason.code()))),
            ],
            duration_secs: received.seconds,
            ended_secs_ago: 0.0,
            problem: None,
        });
    }

    fn settled(&self, settled: Settled<'_>) {
        let parent = TraceContext::read(settled.traceparent);
        let attributes = || {
            vec![
                ("event_id", settled.event_id.into()),
                ("event_type", settled.event_type.into()),
                ("entity_id", settled.entity_id.into()),
                ("attempt", settled.attempt.to_string().into()),
            ]
        };

        // Each attempt has two spans: the wait for a worker, and then the work.
        let kind = SpanKind::Internal;
        self.add(TraceSpan {
            name: "wait".to_owned(),
            kind: kind.clone(),
            context: None,
            parent,
            attributes: attributes(),
            duration_secs: settled.waited_seconds,
            ended_secs_ago: settled.seconds,
            problem: None,
        });

        let mut attributes = attributes();
        attributes.push(("status", settled.status.code().into()));
        let reason = settled.reason.map_or("", |reason| reason.code());
        attributes.push(("reason", reason.into()));
        let has_failed = matches!(settled.status, Status::Failed | Status::DeadLetter);
        self.add(TraceSpan {
            name: format!("apply {}", settled.source),
            kind,
            context: None,
            parent,
            attributes,
            duration_secs: settled.seconds,
            ended_secs_ago: 0.0,
            problem: has_failed.then_some(reason),
        });
    }

    fn handed_on(&self, attempt: DeliveryAttempt<'_>) {
        let reason = attempt.reason.map_or("", |reason| reason.code());
        self.add(TraceSpan {
            name: format!("send {}", attempt.destination),
            kind: SpanKind::Producer,
            context: None,
            parent: TraceContext::read(attempt.traceparent),
            attributes: vec![
                ("event_id", attempt.event_id.into()),
                ("event_type", attempt.event_type.into()),
                ("entity_id", attempt.entity_id.into()),
                ("message_id", attempt.message_id.into()),
                ("attempt", attempt.attempt.to_string().into()),
                ("status", attempt.status.code().into()),
                ("reason", reason.into()),
            ],
            duration_secs: attempt.seconds,
            ended_secs_ago: 0.0,
            problem: (attempt.status != Status::Processed).then_some(reason),
        });
    }
}

/// Runs the exporter's requests on the main runtime, from any thread.
struct ExportClient {
    runtime: Handle,
    client: Arc<Applications>,
}

impl fmt::Debug for ExportClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

#[async_trait::async_trait]
impl HttpClient for ExportClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (parts, body) = request.into_parts();
        let call = Call {
            url: parts.uri.to_string(),
            headers: parts.headers,
            body,
            timeout: EXPORT_TIMEOUT,
            allow_private: true,
        };
        let client = self.client.clone();
        let answer = self
            .runtime
            .spawn(async move { client.call(call).await })
            .await?
            .inspect_err(|error| log_failure(error))?;
        if !(200..300).contains(&answer.status) {
            log_failure(&format!("the collector answered {}", answer.status));
        }
        let response = Response::builder().status(answer.status);
        Ok(response.body(answer.body.into())?)
    }
}

/// Logs a failed export, which the exporter itself does not report.
fn log_failure(error: &str) {
    if should_log("trace", "export_failed") {
        tracing::warn!(
            target: "sekali::telemetry::traces",
            event = "trace.export_failed",
            error,
            "traces could not be sent; check trace.endpoint and trace.headers"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_are_written_as_they_are_read() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let context = TraceContext::read(Some(text)).unwrap();
        assert_eq!(context.to_string(), text);
        assert!(context.flags.is_sampled());
        for text in [
            "",
            "00",
            "00-0-0-0",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
        ] {
            assert!(TraceContext::read(Some(text)).is_none(), "{text}");
        }
    }
}
