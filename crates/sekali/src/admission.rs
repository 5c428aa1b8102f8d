//! Admission: the group commit that stores verified events in the inbox.

pub use sekali_engine::admit::admission::{Admission, AdmissionTasks};
