//! The statements of reconciling: `compare` asks the inbox about listed events, and `missing`
//! records those that it lacks.

mod compare;
mod missing;

pub(crate) use compare::{
    AdmitListed, FindFirstOfType, FindOldest, FindStatuses, InboxMatch, IsChangedSince,
    KeyInSource, ListTenants, SourceHasTenants,
};
pub(crate) use missing::SaveMissing;
