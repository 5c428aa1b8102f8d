//! What users configure: sources, their mappings and effects, and destinations. Nothing here starts a task.

pub mod app;
pub mod compat;
pub mod effect;
pub mod forward;
pub mod handler;
pub mod mapping;
pub mod objects;
pub mod outbox;
pub mod source;

pub use mapping::traceparent;
