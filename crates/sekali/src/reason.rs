//! Every code that explains a decision: one spelling in SQL, JSON, metrics, logs and answers.

pub use sekali_model::reason::{Detail, Outcome, Reason, ReplayStatus, Role, Status};
