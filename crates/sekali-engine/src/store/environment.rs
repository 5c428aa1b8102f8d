//! Finds a source that has only ever applied test events, and whose file does not say so.
//!
//! Such a source is on a laptop or in staging, or it is about to go live. The default, which runs
//! only live events, would silently stop it in the first case.

use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_sources::{Source, Sources};
use sekali_verify::Environment;

use super::payloads::StoredBody;

/// How many of a source's newest events are looked at. The search ends at the first live one.
const MAX_EVENTS: i64 = 1000;

/// Fails if a source must say whether it wants live or test events.
pub async fn check_environments(store: &Store, sources: &Sources) -> Result<()> {
    for source in sources.iter() {
        if source.is_live_by_default() && store.read(HasAppliedOnlyTests(source.clone())).await? {
            let problem = "it has applied only test events so far, and by default only live events \
                run; write environment = \"test\" to go on with test events, or environment = \
                \"live\" if it goes live now";
            return Err(Error::config(format!("source.{}", source.id), problem));
        }
    }
    Ok(())
}

struct HasAppliedOnlyTests(Arc<Source>);

impl Transaction for HasAppliedOnlyTests {
    type Output = bool;
    const STEP: &'static str = "read the environments of events";

    // `check` also runs this before a migration, so it reads only columns that old schemas have.
    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const APPLIED: &str = "select seq from (select seq, processing_status from webhook_inbox \
            where source = ? order by seq desc limit ?) newest \
            where processing_status = 'processed' order by seq desc";
        const PAYLOAD: &str = "select body, encoding, raw_bytes, headers, context \
            from webhook_payloads where seq = ?";

        let Self(source) = self;
        let values = [Value::Text(&source.id), MAX_EVENTS.into()];
        let applied: Vec<i64> = conn.query_column(APPLIED, &values).await.step(Self::STEP)?;

        let mut has_applied_tests = false;
        for seq in applied {
            let seq = [seq.into()];
            let environment = conn.query_one(PAYLOAD, &seq, |row| {
                let body = StoredBody::read_bytes(row)?
                    .map(Bytes::from)
                    .unwrap_or_default();
                let headers: Option<String> = row.get("headers")?;
                let context: Option<String> = row.get("context")?;
                Ok(source.environment_in(&headers.unwrap_or_default(), &body, context.as_deref()))
            });
            match environment.await.step(Self::STEP)? {
                Some(Some(Environment::Test)) => has_applied_tests = true,
                // An event without a mark runs like a live one.
                Some(_) => return Ok(false),
                // The older payloads are pruned too.
                None => break,
            }
        }
        Ok(has_applied_tests)
    }
}
