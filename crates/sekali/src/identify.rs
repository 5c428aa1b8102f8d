//! Reads the events of a verified delivery from its headers and body.

use std::sync::Arc;

use sekali_engine::admit::identify as engine;
pub use sekali_engine::admit::identify::{Arrival, Refusal, parse_time};
use sekali_verify::{Stale, Verified};

use crate::event::{Delivery, NewEvent};
use crate::store::VariantRow;
use crate::{Clock, Result, Source};

/// Identifies the events that a verified delivery carries: one, or each element of a batch.
pub fn identify(
    source: &Source,
    verified: &Verified,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    let events = engine::identify(source, verified, arrival)?;
    Ok(events.into_iter().map(Into::into).collect())
}

/// Identifies the events of a delivery outside of the time window, only to look them up among the
/// known ones.
pub fn identify_late(
    source: &Source,
    stale: &Stale,
    arrival: Arrival<'_>,
) -> Result<Vec<NewEvent>, Refusal> {
    let events = engine::identify_late(source, stale, arrival)?;
    Ok(events.into_iter().map(Into::into).collect())
}

/// Restores a variant as a delivery of its own, `<id>#<first 16 hex digits of its hash>`.
///
/// It was verified when it arrived; an operator vouches for it now.
pub fn restore(source: &Arc<Source>, variant: &VariantRow, clock: &Clock) -> Result<Delivery> {
    engine::restore(source, variant, clock).map(Into::into)
}
