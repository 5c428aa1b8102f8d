//! Accepting a variant that was restored as a released [`Delivery`].

use sekali_ops::corrections;

use crate::Result;
use crate::db::{Conn, Transaction};
use crate::event::Delivery;

/// Stores a variant as a new event that bypasses the equal-version rule. Its id is `<id>#<first 16 hex digits of its
/// hash>`.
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
