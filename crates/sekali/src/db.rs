//! The database: its settings, and the values and rows of a handler's statements.

pub use sekali_db::error::{DbError, DbErrorKind};
pub use sekali_db::{Compression, Pooler, QueryOutput, Row, Safeguard, Setup, Value};
