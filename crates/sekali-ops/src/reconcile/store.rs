//! The statements of reconciling: `compare` asks the inbox about listed events, and `state` coordinates the nodes.

mod compare;
mod state;

pub(crate) use compare::{
    AdmitListed, EventKey, FindOldest, FindStatuses, HasTenants, IsChangedSince, ListTenants,
    StoredEvent,
};
pub(crate) use state::{
    FinishRun, LeaseRun, Leased, PauseApi, ReadApiPause, RenewRun, RunLease, RunStart, SaveMissing,
};
