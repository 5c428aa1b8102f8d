//! The engine's errors, grouped by what the caller can do about them.

pub use sekali_db::error::{DbError, DbErrorKind, Error, Result};
pub use sekali_model::error::{Failure, chain};
