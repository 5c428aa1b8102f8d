//! Bulk statements, each written once for all databases, and their input rows.
//!
//! In a statement, `{0}`, `{1}`, … are placeholders for the values of a row. SQLite has no round
//! trips, so it runs the statement once per row. PostgreSQL receives the columns as arrays, and
//! MySQL receives all rows as one JSON document. Both read them as a table. So a batch of any size
//! takes one round trip and uses the same prepared statement. Inserts on MySQL use literals
//! instead, which cost the server half as much.
//!
//! A batch therefore takes a handful of statements, whatever its size. Independent [`BulkWrite`]s
//! even share one round trip. Admission goes further. PostgreSQL usually admits a whole batch in
//! one [`NativeStatement`], and MySQL admits a single event with one packet.

mod change;
mod dialect;
mod native;
mod select;
mod statement;
mod value_rows;

pub use crate::value::Kind;
pub use change::BulkWrite;
pub(crate) use change::combine_writes;
pub use dialect::placeholders;
pub(crate) use dialect::{Binding, PostgresText, fill_placeholders};
pub use native::NativeStatement;
pub use select::Select;
pub use statement::{Delete, Insert, OnConflict, Update};
pub use value_rows::ValueRows;
