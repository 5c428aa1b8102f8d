//! Listing and accepting variants, with the released types.

use sekali_repair::corrections;
use sekali_status::reports;
use serde::Serialize;

use crate::Result;
use crate::db::{Conn, Transaction};
use crate::event::Delivery;

/// A variant that has been neither accepted nor dismissed.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenVariant {
    /// The variant's id.
    pub id: i64,
    /// The source's stable id.
    pub source: String,
    /// The sequence number of the original event.
    pub event_seq: i64,
    /// The event id that it arrived with.
    pub event_id: String,
    /// The number of times it was received.
    pub seen: i64,
    /// When it was last received, in milliseconds UTC.
    pub last_at: i64,
}

/// Lists the variants that await a decision, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListVariants {
    /// Only variants below this id, for pagination.
    pub before: Option<i64>,
    /// Maximum number of results.
    pub limit: i64,
}

impl Transaction for ListVariants {
    type Output = Vec<OpenVariant>;
    const STEP: &'static str = reports::ListVariants::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OpenVariant>> {
        let Self { before, limit } = *self;
        let open = reports::ListVariants { before, limit }.run(conn).await?;
        let released = |variant: reports::OpenVariant| OpenVariant {
            id: variant.id,
            source: variant.source,
            event_seq: variant.event_seq,
            event_id: variant.event_id,
            seen: variant.seen,
            last_at: variant.last_at,
        };
        Ok(open.into_iter().map(released).collect())
    }
}

/// Stores a variant as a new event that bypasses the equal-version rule.
/// Its id is `<id>#<first 16 hex digits of its hash>`.
#[derive(Clone, Debug)]
pub struct AcceptVariant {
    /// The variant's id.
    pub id: i64,
    /// The variant as an event, identified again from its stored body and headers.
    pub event: Box<Delivery>,
}

impl Transaction for AcceptVariant {
    /// The new event's sequence number.
    type Output = i64;
    const STEP: &'static str = corrections::AcceptVariant::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        let event = Box::new(Delivery::clone(&self.event).into());
        let accept = corrections::AcceptVariant { id: self.id, event };
        accept.run(conn).await
    }
}
