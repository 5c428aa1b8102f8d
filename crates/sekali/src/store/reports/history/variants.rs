//! Other content that came under known ids, and that nobody decided about yet.

use serde::Serialize;

use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// Other content under an event's id.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OpenVariant {
    /// Its number.
    pub id: i64,
    /// The source.
    pub source: String,
    /// The number of the event that came first.
    pub event_seq: i64,
    /// The id that it came under.
    pub event_id: String,
    /// How often it came.
    pub seen: i64,
    /// When it last came, in milliseconds UTC.
    pub last_at: i64,
}

/// Lists what nobody decided about, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListVariants {
    /// Only those below this number: the next page.
    pub before: Option<i64>,
    /// How many at most.
    pub limit: i64,
}

const OPEN: &str = "select v.id, i.source, v.inbox_seq, v.event_id, v.seen, v.last_at \
    from (select id, inbox_seq, event_id, seen, last_at from webhook_variants where decision is null and id < ? \
        order by id desc limit ?) v \
    join webhook_inbox i on i.seq = v.inbox_seq order by v.id desc";

impl Transaction for ListVariants {
    type Output = Vec<OpenVariant>;
    const STEP: &'static str = "list other content";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OpenVariant>> {
        let values = [self.before.unwrap_or(i64::MAX).into(), self.limit.into()];
        let open = conn.fetch(OPEN, &values, |row| {
            Ok(OpenVariant {
                id: row.int(0)?,
                source: row.text(1)?,
                event_seq: row.int(2)?,
                event_id: row.text(3)?,
                seen: row.int(4)?,
                last_at: row.int(5)?,
            })
        });
        open.await.step(Self::STEP)
    }
}
