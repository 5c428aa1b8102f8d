//! Stores which events are missing, for the metric and for `sekali status`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Update, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_status::findings::missing::MissingType;

use super::KeyInSource;

const STEP: &str = "record the state of reconciling";

/// Replaces the missing events of a window, and forgets those that have left the provider's log and
/// are no longer a problem.
pub(crate) struct SaveMissing {
    pub(crate) source: Arc<str>,
    /// The window whose stored events are replaced. With `None`, events are only added.
    pub(crate) replaces: Option<RangeInclusive<i64>>,
    pub(crate) log_start_ms: i64,
    /// The time of the oldest event that is still a problem.
    pub(crate) oldest_open_ms: Option<i64>,
    /// Whether the source has a schedule.
    /// If not, any problem that an earlier schedule left is cleared.
    pub(crate) has_schedule: bool,
    /// Each event with the time under which it is listed, and its type.
    pub(crate) events: Vec<(KeyInSource, i64, Option<MissingType>)>,
}

static MISSING: Insert = Insert::new(
    "webhook_missing",
    &[
        ("source", Kind::Key),
        ("scope", Kind::Key),
        ("event_id", Kind::Key),
        ("listed_at", Kind::Int),
    ],
    OnConflict::Ignore,
);

/// An event keeps its type if a later comparison cannot read that.
static SET_TYPE: Update = Update::new(
    "webhook_missing",
    "event_type = {3}, is_new_type = {4}",
    "source = {0} and scope = {1} and event_id = {2}",
    &[Kind::Key, Kind::Key, Kind::Key, Kind::Key, Kind::Int],
);

impl Transaction for SaveMissing {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const CLEAR: &str = "delete from webhook_missing where source = ? and (listed_at between ? and ? or listed_at < ?)";
        // Forgets the events that have arrived since. Else a prune would make them missing again.
        const ARRIVED: &str = "delete from webhook_missing where source = ? and listed_at < ? \
            and (select i.seq from webhook_inbox i where i.source = webhook_missing.source \
            and i.scope = webhook_missing.scope and i.event_id = webhook_missing.event_id) is not null";
        const COMPARED: &str = "update webhook_reconciliations set compared_at = ?, log_start_at = ?, problem = case when ? = 1 then problem end where source = ?";
        let source = Value::Text(&self.source);

        // Without a window, the range is empty.
        let (since_ms, until_ms) = self
            .replaces
            .clone()
            .map_or((1, 0), RangeInclusive::into_inner);
        let kept_from_ms = self
            .log_start_ms
            .min(self.oldest_open_ms.unwrap_or(i64::MAX));
        let window = [
            source,
            since_ms.into(),
            until_ms.into(),
            kept_from_ms.into(),
        ];
        conn.execute(CLEAR, &window).await.step(STEP)?;
        if kept_from_ms < self.log_start_ms {
            let expired = [source, self.log_start_ms.into()];
            conn.execute(ARRIVED, &expired).await.step(STEP)?;
        }

        for events in self.events.chunks(500) {
            let mut rows = ValueRows::with_capacity(4, events.len());
            let mut types = ValueRows::with_capacity(5, events.len());
            for (key, at, event_type) in events {
                let key = [source, Value::Text(&key.scope), Value::Text(&key.event_id)];
                rows.push_both(key, [(*at).into()]);
                if let Some(MissingType { name, is_new }) = event_type {
                    types.push_both(key, [Value::Text(name), i64::from(*is_new).into()]);
                }
            }
            for write in [
                BulkWrite::insert(&MISSING, rows),
                BulkWrite::update(&SET_TYPE, types),
            ] {
                conn.change(write).await.step(STEP)?;
            }
        }

        let now_ms = conn.now_ms().await.step(STEP)?;
        conn.execute(
            COMPARED,
            &[
                now_ms.into(),
                self.log_start_ms.into(),
                i64::from(self.has_schedule).into(),
                source,
            ],
        )
        .await
        .step(STEP)
        .map(drop)
    }
}
