//! Result columns are found by name in the same way on every store.

use sekali_db::error::{DbError, Result};
use sekali_db::{Conn, Transaction};
use sekali_model::reason::{Reason, Status};

use crate::support::{Rig, docs};

const ROW: &str = "select d.count, 'Zoë' as Name, nullif(d.count, 7) as absent, d.count > 1 as is_many, \
    'dead_letter' as status, 'from_a_later_release' as reason from (select 7 as count) d";

/// Asserts inside a transaction, since only there a connection exists.
struct ReadByName;

impl Transaction for ReadByName {
    type Output = ();
    const STEP: &'static str = "read columns by name";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let read = conn.query_one(ROW, &[], |row| {
            // The reads go forwards, backwards and twice to the same column.
            assert_eq!(row.get::<Option<Reason>>("reason")?, None);
            assert_eq!(row.get::<i64>("count")?, 7);
            assert_eq!(row.get::<Option<i64>>("count")?, Some(7));
            assert!(row.get::<bool>("is_many")?);
            assert_eq!(row.get::<Option<i64>>("absent")?, None);
            assert_eq!(row.get::<String>("name")?, "Zoë");
            row.get::<Option<Status>>("status")
        });
        assert_eq!(read.await.unwrap(), Some(Some(Status::DeadLetter)));
        let only = conn.query_value("select 3 + 4", &[]).await;
        assert_eq!(only.unwrap(), Some(7_i64));
        Ok(())
    }
}

/// Returns the error of reading an integer: a column by its name, or else the only one.
struct Misread(&'static str, Option<&'static str>);

impl Transaction for Misread {
    type Output = String;
    const STEP: &'static str = "misread a column";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<String> {
        let read: Result<Option<i64>, DbError> = match *self {
            Self(sql, Some(name)) => conn.query_one(sql, &[], |row| row.get(name)).await,
            Self(sql, None) => conn.query_value(sql, &[]).await,
        };
        Ok(read.unwrap_err().to_string())
    }
}

#[tokio::test]
async fn columns_are_read_in_any_order_and_in_any_case() {
    let rig = Rig::start(&docs("")).await;
    rig.engine.store().read(ReadByName).await.unwrap();
}

#[tokio::test]
async fn a_wrong_read_is_an_error_that_names_the_column() {
    const JOIN: &str = "select a.seq, b.seq from (select 1 as seq) a, (select 2 as seq) b";
    let rig = Rig::start(&docs("")).await;
    for (misread, expected) in [
        (
            Misread(ROW, Some("total")),
            "no column found for name: total",
        ),
        (Misread(ROW, Some("absent")), "absent: unexpected null"),
        (
            Misread(JOIN, Some("seq")),
            "seq: two columns have this name",
        ),
        (Misread(ROW, None), "count: it is not the only column"),
    ] {
        let error = rig.engine.store().read(misread).await.unwrap();
        assert!(error.contains(expected), "{error}");
    }
}
