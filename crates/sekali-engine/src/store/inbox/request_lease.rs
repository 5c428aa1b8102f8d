//! The lease of a synchronous request, which applies its event itself before it answers.

use std::sync::OnceLock;

use sekali_model::event::{Delivery, InitialState, RequestLease};

/// Creates the lease of a synchronous request on the event that it has just inserted.
pub(super) fn first_request_lease() -> RequestLease {
    RequestLease {
        token: request_token().to_owned(),
        is_new: true,
        was_taken_over: false,
    }
}

/// Returns the lease token for synchronous requests.
///
/// All requests of a process share one token, so that their events can be applied in one batch.
/// That is safe because an event in `processing` has only one lease holder, and a request that is
/// late to apply its event finds it already finished.
pub(super) fn request_token() -> &'static str {
    static TOKEN: OnceLock<String> = OnceLock::new();
    TOKEN.get_or_init(|| format!("request-{:032x}", fastrand::u128(..)))
}

/// Returns whether a delivery's request applies the event itself, before it answers.
pub(super) fn is_synchronous(delivery: &Delivery) -> bool {
    request_lease_ms(delivery).is_some()
}

/// Returns how long a synchronous request leases its event. Returns `None` for other deliveries.
pub(super) fn request_lease_ms(delivery: &Delivery) -> Option<i64> {
    match delivery.event.initial_state {
        InitialState::Leased(lease_ms) => Some(lease_ms),
        _ => None,
    }
}
