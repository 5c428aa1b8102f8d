//! Emits internal events, such as alerts. From the inbox on, they are treated like any other event.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::event::{Delivery, InitialState, NewEvent, Receipt};
use sekali_model::reason::{Reason, Status};
use sekali_sources::Source;
use sekali_verify::{NoDocuments, Request};

use crate::admit::admission::Admission;
use crate::admit::identify::{Arrival, identify};
use crate::apply::side_paths::unstored::{self, UnstoredMessages};

/// Admits the events of an internal source.
/// Like an [`Admission`], it must be dropped before the engine stops.
#[derive(Clone)]
pub struct AlertEmitter {
    pub(super) source: Arc<Source>,
    pub(super) admission: Admission,
    pub(super) clock: Clock,
}

impl AlertEmitter {
    /// Stores a JSON body as one event, identified by the source's mapping, and returns its
    /// receipt.
    pub async fn emit(&self, body: &Bytes) -> Result<Receipt> {
        self.submit(self.identify(body)?).await
    }

    /// Stores an event whose messages have been sent already, so that it runs no effect.
    pub async fn record_sent(&self, body: &Bytes) -> Result<Receipt> {
        let event = NewEvent {
            initial_state: InitialState::Settled(Status::IgnoredUnmatched, Reason::NoEffect),
            problem: Some("it was sent directly, while the database was down".to_owned()),
            ..self.identify(body)?
        };
        self.submit(event).await
    }

    /// Returns the messages that an event's effects would send, without using the database.
    /// It may run jq filters, and so block.
    pub fn plan_messages(&self, body: &Bytes) -> Result<UnstoredMessages> {
        unstored::plan(&self.source, &self.identify(body)?, self.clock.now_ms()).map_err(unusable)
    }

    fn identify(&self, body: &Bytes) -> Result<NewEvent> {
        let source = &self.source;
        let headers = HeaderMap::new();
        let now_ms = self.clock.now_ms();

        let request = Request::post(&headers, body);
        let verified = source
            .verify(&request, now_ms, &NoDocuments)
            .map_err(|rejection| unusable(rejection.to_string()))?;

        let arrival = Arrival {
            headers: &headers,
            url: None,
            now_ms,
        };
        let events = identify(source, &verified, arrival)
            .map_err(|refusal| unusable(refusal.reason.sentence().into()))?;
        match <[_; 1]>::try_from(events) {
            Ok([event]) => Ok(event),
            Err(_) => Err(unusable(
                "the body must contain exactly one event".to_owned(),
            )),
        }
    }

    async fn submit(&self, event: NewEvent) -> Result<Receipt> {
        let delivery = Delivery {
            source: self.source.sender.clone(),
            event,
            received_at: self.clock.now_ms(),
            started: Instant::now(),
            remote_address: None,
            only_if_known: None,
        };
        self.admission.submit(delivery).await
    }
}

fn unusable(problem: String) -> Error {
    Error::Conflict { problem }
}
