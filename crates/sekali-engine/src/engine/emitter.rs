//! Emits internal events, such as alerts. From the inbox on, they are treated like any other event.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::HeaderMap;
use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::event::{Delivery, Receipt};
use sekali_verify::{NoDocuments, Request};

use crate::admit::admission::Admission;
use crate::admit::identify::{Arrival, identify};
use crate::sources::source::Source;

/// Admits the events of an internal source. Like an [`Admission`], it must be dropped before the engine stops.
#[derive(Clone)]
pub struct AlertEmitter {
    pub(super) source: Arc<Source>,
    pub(super) admission: Admission,
    pub(super) clock: Clock,
}

impl AlertEmitter {
    /// Stores a JSON body as one event, identified by the source's mapping, and returns its receipt.
    pub async fn emit(&self, body: &Bytes) -> Result<Receipt> {
        let source = &self.source;
        let headers = HeaderMap::new();
        let received_at = self.clock.now_ms();
        let unusable = |problem: String| Error::Conflict { problem };

        let request = Request::post(&headers, body);
        let verified = source
            .verify(&request, received_at, &NoDocuments)
            .map_err(|rejection| unusable(rejection.to_string()))?;

        let arrival = Arrival {
            headers: &headers,
            url: None,
            now_ms: received_at,
        };
        let events = identify(source, &verified, arrival)
            .map_err(|refusal| unusable(refusal.reason.sentence().into()))?;
        let Ok([event]) = <[_; 1]>::try_from(events) else {
            return Err(unusable(
                "the body must contain exactly one event".to_owned(),
            ));
        };

        let delivery = Delivery {
            source: source.sender.clone(),
            event,
            received_at,
            started: Instant::now(),
            remote_address: None,
            only_if_known: None,
        };
        self.admission.submit(delivery).await
    }
}
