//! Database access: connections, transactions, and everything that differs between the databases.

mod former;

pub use former::{Column, DescribeTable, StoreOptions};
pub use sekali_db::{
    Check, CheckAll, Compression, Conn, Database, Interruption, Kind, ListTables, ParameterKind,
    Pooler, QueryOutput, ReadTable, Row, Safeguard, Schema, Setup, Store, StoreSettings, Table,
    TableColumn, Transaction, UniqueIndex, Value,
};
#[doc(hidden)]
pub use sekali_db::{TextRow, query_foreign};

/// The former name of [`QueryOutput`].
#[deprecated(note = "use `QueryOutput`")]
pub type Done<R> = QueryOutput<R>;
