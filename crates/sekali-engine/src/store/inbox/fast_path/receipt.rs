//! The receipt of a delivery that the fast path has admitted, on any database.

use sekali_model::event::{Delivery, Receipt};
use sekali_model::reason::Outcome;

use crate::store::inbox::request_lease::{first_request_lease, is_synchronous};

/// Creates a delivery's receipt. The fast path admits a synchronous delivery only if its event is
/// new, so that always has the lease.
pub(super) fn receipt_for(delivery: &Delivery, outcome: Outcome, seq: i64) -> Receipt {
    let mut receipt = Receipt::new(outcome, None, Some(seq));
    if is_synchronous(delivery) {
        receipt.lease = Some(first_request_lease());
    }
    receipt
}
