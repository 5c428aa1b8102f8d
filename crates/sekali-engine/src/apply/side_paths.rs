//! The paths that an ordinary webhook never takes.
//! Each uses the steps of `apply`, so it follows the same rules of order.
//!
//! | module | is for |
//! | --- | --- |
//! | `synchronous`, `forward` | senders that wait for an answer, and applications that give it |
//! | `notices`, [`fetcher`] | deliveries whose object has to be read from the provider |
//! | [`customers`] | events after which their customer has to be read from the provider |
//! | `mirror` | events whose objects belong in their source's mirror |
//! | `replay`, [`resend`] | stored events that an operator wants applied or sent again |
//! | [`import`] | comparing a provider's objects with the rows |
//! | [`stored`] | asking what stored events would write, as a rebuild does |
//! | [`forget`] | making handlers that follow states start afresh, between the rounds of a storm |
//! | `closed` | telling a late transition from one that another program has made impossible |
//! | `unstored` | the alert that is sent while the database is down |

pub(super) mod closed;
pub mod customers;
pub mod fetcher;
pub mod forget;
pub(super) mod forward;
pub mod import;
mod mirror;
mod notices;
pub(super) mod replay;
pub mod resend;
pub mod stored;
pub(super) mod synchronous;
pub(crate) mod unstored;
