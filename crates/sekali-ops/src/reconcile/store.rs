//! The statements of reconciling: `compare` asks the inbox about listed events, and `state` coordinates the nodes.

mod compare;
mod state;

pub(crate) use compare::{
    AdmitListed, EventKey, FindOldest, FindStatuses, HasTenants, IsChangedSince,
};
pub(crate) use state::{
    FinishRun, LeaseRun, PauseApi, ReadApiPause, RenewRun, RunLease, RunStart, SaveMissing,
};
