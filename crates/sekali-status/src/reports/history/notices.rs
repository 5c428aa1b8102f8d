//! Finds notices by the ids that their provider gave them.
//!
//! A notice is stored under an id of Sekali's, and the provider's id appears in the inbox only once
//! the object is fetched. An operator who copies that id from the provider's dashboard must still
//! find the notice while it waits.

use std::collections::BTreeSet;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::scan::ids::{self, IdRange};
use sekali_model::limits::NEVER_MS;
use sekali_sources::Notice;

const STEP: &str = "look for notices";
/// The most unfinished notices that are searched. No index covers the ids that they announce.
const MAX_SEARCHED: usize = 2_000;
/// The most notices that one thin event can have, in different sources and tenants.
const MAX_OF_THIN_EVENT: usize = 50;

/// How an id is compared.
#[derive(Clone, Copy)]
pub(super) enum IdMatch<'t> {
    Whole(&'t str),
    Prefix(&'t str),
}

impl IdMatch<'_> {
    fn matches(self, id: &str) -> bool {
        match self {
            Self::Whole(text) => id == text,
            Self::Prefix(text) => id.starts_with(text),
        }
    }
}

/// Returns the `seq` of the unfinished notices whose event or object has a matching id, newest
/// first.
pub(super) async fn find_unfinished(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    id: IdMatch<'_>,
) -> Result<Vec<i64>> {
    // A notice is scheduled once it has been tried.
    // Before that it is in a chunk, and most likely among the newest events.
    let scheduled = format!(
        "select seq from webhook_inbox where next_attempt_at <= {NEVER_MS} and seq > 0 and allowed_effects = 'none' \
         order by seq + 0 desc limit {MAX_SEARCHED}"
    );
    let untried = format!(
        "select seq from (select seq, processing_status, allowed_effects from webhook_inbox order by seq desc limit {MAX_SEARCHED}) newest \
         where processing_status = 'received' and allowed_effects = 'none'"
    );

    let mut found = BTreeSet::new();
    for notices in [scheduled, untried] {
        let sql = format!(
            "select n.seq, (select i.source from webhook_inbox i where i.seq = n.seq) as source, \
             (select p.context from webhook_payloads p where p.seq = n.seq) as context from ({notices}) n"
        );
        let read = conn.query(&sql, &[], |row| {
            let context: Option<String> = row.get("context")?;
            let notice = context.as_deref().and_then(Notice::from_context);
            let has_id =
                notice.is_some_and(|notice| id.matches(&notice.event_id) || id.matches(&notice.id));
            let stored_source: String = row.get("source")?;
            if has_id && source.is_none_or(|source| source == stored_source) {
                found.insert(row.get::<i64>("seq")?);
            }
            Ok(())
        });
        read.await.step(STEP)?;
    }
    Ok(found.into_iter().rev().collect())
}

/// Returns the `seq` of a thin event's notices, in any state.
/// Their id is derived from the event's, so this needs no search.
pub(super) async fn of_thin_event(
    conn: &mut Conn<'_>,
    source: Option<&str>,
    event_id: &str,
) -> Result<Vec<i64>> {
    let stored_id = Notice::stored_id(event_id);
    let range = IdRange {
        source,
        first: &stored_id,
        last: &stored_id,
    };
    let seqs = ids::find(conn, &range, MAX_OF_THIN_EVENT).await?;
    Ok(seqs.unwrap_or_default())
}

/// Reads what the event with this `seq` announces, if it is a notice.
pub struct ReadNotice(pub i64);

impl Transaction for ReadNotice {
    type Output = Option<Notice>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Notice>> {
        const CONTEXT: &str = "select p.context from webhook_payloads p join webhook_inbox i on i.seq = p.seq \
            where p.seq = ? and i.allowed_effects = 'none'";
        let values = [Value::Int(self.0)];
        let context = conn.query_value::<Option<String>>(CONTEXT, &values).await;
        let context = context.step(STEP)?.flatten();
        Ok(context.as_deref().and_then(Notice::from_context))
    }
}

/// Counts the notices of a source and tenant that are neither fetched nor given up by an operator.
pub(crate) struct CountUnfetched {
    pub(crate) source: String,
    pub(crate) scope: String,
}

impl Transaction for CountUnfetched {
    type Output = i64;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        const SCHEDULED: &str = "select count(*) from webhook_inbox \
            where source = ? and next_attempt_at <= ? and allowed_effects = 'none' and coalesce(scope, '') = ?";
        const UNTRIED: &str = "select count(*) from \
            (select source, scope, processing_status, allowed_effects, next_attempt_at from webhook_inbox order by seq desc limit ?) newest \
            where source = ? and scope = ? and processing_status = 'received' and allowed_effects = 'none' and next_attempt_at is null";
        let [source, scope] = [&self.source, &self.scope].map(|text| Value::Text(text));

        let mut total = 0;
        for (sql, values) in [
            (SCHEDULED, [source, NEVER_MS.into(), scope]),
            (UNTRIED, [Value::Int(MAX_SEARCHED as i64), source, scope]),
        ] {
            let count = conn.query_value::<i64>(sql, &values).await;
            total += count.step(STEP)?.unwrap_or(0);
        }
        Ok(total)
    }
}
