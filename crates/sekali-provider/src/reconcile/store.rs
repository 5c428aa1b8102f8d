//! The statements of reconciling: `compare` asks the inbox about listed events, and `missing` records those that it lacks.

mod compare;
mod missing;

pub(crate) use compare::{
    AdmitListed, EventKey, FindOldest, FindStatuses, HasTenants, IsChangedSince, ListTenants,
    StoredEvent,
};
pub(crate) use missing::SaveMissing;
