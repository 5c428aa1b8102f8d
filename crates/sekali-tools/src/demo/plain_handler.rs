//! A model of the handler that people write first. It checks a request's signature and timestamp, and then applies it as it arrives.
//!
//! It remembers no ids and compares no versions. It runs in memory and takes one request at a time, so it has no races or crashes,
//! which a real one would add.

use serde_json::Value;

use super::events::{DemoSource, Documents, text};
use super::requests::{DemoRequest, RequestKind};

/// Where an event has the columns that the demo checks.
const COLUMNS: [&str; 6] = [
    "/entity/source_version",
    "/event_id",
    "/source/url",
    "/source/content_hash",
    "/data/summary",
    "/occurred_at",
];

/// The handler's data.
#[derive(Default)]
pub(super) struct PlainHandler {
    pub(super) balance: i64,
    pub(super) documents: Documents,
}

impl PlainHandler {
    pub(super) fn receive(&mut self, request: &DemoRequest) -> anyhow::Result<()> {
        let is_refused = matches!(
            request.kind,
            RequestKind::Forged
                | RequestKind::Tampered
                | RequestKind::OtherId
                | RequestKind::Expired
                | RequestKind::OldRetry
        );
        if is_refused {
            return Ok(());
        }

        let body: Value = serde_json::from_str(&request.body())?;
        match request.event.source {
            DemoSource::Payments => self.balance += body["amount"].as_i64().unwrap_or_default(),
            DemoSource::Research => self.write_document(&body),
        }
        Ok(())
    }

    fn write_document(&mut self, body: &Value) {
        let row = if body["event_type"] == "research.document.retracted" {
            None
        } else {
            let columns = COLUMNS.map(|path| body.pointer(path).map(text).unwrap_or_default());
            Some(columns.to_vec())
        };
        self.documents
            .insert(text(&body["entity"]["entity_id"]), row);
    }
}

#[cfg(test)]
mod tests {
    use super::super::events;
    use super::*;

    /// If the model were wrong even then, the demo would blame duplicates and order for a fault of its own.
    #[test]
    fn it_is_right_if_every_event_arrives_once_and_in_order() {
        let mut handler = PlainHandler::default();
        for event in [events::research().unwrap(), events::payments()].concat() {
            let kind = RequestKind::New;
            handler.receive(&DemoRequest { kind, event }).unwrap();
        }
        assert_eq!(handler.balance, events::correct_balance());
        assert_eq!(handler.documents, events::correct_documents().unwrap());
    }
}
