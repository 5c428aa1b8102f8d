//! Finds the stored events that may concern a table, without reading the bodies of the others.
//!
//! It may find too many, which only costs time. An event is found in three cases:
//!
//! - An effect for its type may change the table today.
//! - It may have another type today, because the source's mapping has changed.
//! - It may have written the table under an earlier configuration. Its entity's rows are then
//!   reported as incomplete.

use std::collections::BTreeSet;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Value, from_row};
use sekali_engine::apply::side_paths::stored::may_write;
use sekali_engine::store::EventPages;
use sekali_model::event::EntityKey;
use sekali_model::headers;
use sekali_model::reason::Status;
use sekali_sources::Source;

use super::RebuildJob;
use super::history::is_unhandled;

const STEP: &str = "find the events of a table";
/// How many rows of the inbox one step covers.
const EVENTS_PER_STEP: i64 = 10_000;

/// The events of one source whose `seq` is above `after`, and at most `last`.
///
/// A planner without statistics would prefer an index on the source, and read most of it for each
/// step. `coalesce` prevents that.
const IN_STEP: &str = "seq > ? and seq <= ? and coalesce(source, '') = ?";

/// An event that may concern the table.
pub(super) struct FoundEvent {
    pub(super) seq: i64,
    pub(super) status: Option<Status>,
    pub(super) entity: EntityKey,
    /// Whether it may write the table today, so that its body has to be read.
    pub(super) may_write: bool,
}

/// One step through the events of a source.
pub(super) struct ScanStep<'s> {
    job: &'s RebuildJob,
    source: &'s Source,
    after: i64,
    /// The `seq` at which the step ends.
    pub(super) last: i64,
}

/// The events of a step that have the same type and status.
struct EventGroup {
    event_type: String,
    processing_status: Option<Status>,
    first_seq: i64,
    last_seq: i64,
}

impl<'s> ScanStep<'s> {
    /// Returns the step that follows a `seq`, or `None` at the end of the inbox.
    pub(super) async fn after(
        conn: &mut Conn<'_>,
        (job, source): (&'s RebuildJob, &'s Source),
        after: i64,
    ) -> Result<Option<Self>> {
        const LAST: &str = "select max(seq) from (select seq from webhook_inbox where seq > ? order by seq limit ?) s";
        let values = [after.into(), EVENTS_PER_STEP.into()];
        let last = conn.query_value::<Option<i64>>(LAST, &values).await;
        Ok(last.step(STEP)?.flatten().map(|last| Self {
            job,
            source,
            after,
            last,
        }))
    }

    /// Finds the step's events, in the order of their admission.
    pub(super) async fn events(&self, conn: &mut Conn<'_>) -> Result<Vec<FoundEvent>> {
        let groups = self.groups(conn).await?;
        let writing = self.writing_types(conn, &groups).await?;

        // A type without effects was probably handled before, unless its events were ignored.
        let was_handled = |group: &&EventGroup| {
            is_unhandled(self.source, &group.event_type)
                && group.processing_status != Some(Status::IgnoredUnmatched)
        };
        let handled = groups.iter().filter(was_handled);
        let mut types = BTreeSet::from_iter(handled.map(|group| &*group.event_type));
        types.extend(writing.iter().map(String::as_str));

        let patterns = self.name_patterns();
        let is_named = vec!["decisions like ?"; patterns.len()].join(" or ");
        let sql = format!(
            "select seq, processing_status, scope, entity_type, entity_id, event_type from webhook_inbox \
             where {IN_STEP} and (event_type in (null{}) or seq in \
             (select inbox_seq from webhook_attempts where inbox_seq > ? and inbox_seq <= ? and ({is_named}))) \
             order by seq",
            ", ?".repeat(types.len()),
        );
        let mut values = self.values().to_vec();
        values.extend(types.into_iter().map(Value::Text));
        values.extend([Value::Int(self.after), Value::Int(self.last)]);
        values.extend(patterns.iter().map(|pattern| Value::Text(pattern)));

        let found = conn.query(&sql, &values, |row| {
            Ok(FoundEvent {
                seq: row.get("seq")?,
                status: row.get("processing_status")?,
                entity: from_row!(row => EntityKey {
                    source: self.source.id.clone(),
                    scope, entity_type, entity_id,
                }),
                may_write: writing.contains(&row.get::<String>("event_type")?),
            })
        });
        found.await.step(STEP)
    }

    /// Returns the values of [`IN_STEP`].
    fn values(&self) -> [Value<'_>; 3] {
        [
            self.after.into(),
            self.last.into(),
            Value::Text(&self.source.id),
        ]
    }

    async fn groups(&self, conn: &mut Conn<'_>) -> Result<Vec<EventGroup>> {
        let sql = format!(
            "select event_type, processing_status, min(seq) as first_seq, max(seq) as last_seq \
             from webhook_inbox where {IN_STEP} group by event_type, processing_status"
        );
        let values = self.values();
        let groups = conn.query(&sql, &values, |row| {
            Ok(from_row!(row => EventGroup { event_type, processing_status, first_seq, last_seq }))
        });
        groups.await.step(STEP)
    }

    /// Returns the stored types whose events may write the table today.
    ///
    /// If the user has corrected `map.event_type`, stored events have another type today, which
    /// only their bodies show. So the first and the last event of each other group are read. That
    /// misses a correction that changes only some events of a type, and neither of those two.
    async fn writing_types(
        &self,
        conn: &mut Conn<'_>,
        groups: &[EventGroup],
    ) -> Result<BTreeSet<String>> {
        let mapping = &self.source.mapping;
        let mut types = BTreeSet::new();
        let mut samples = Vec::new();
        for group in groups {
            let mut effects = self.source.effects_for(&group.event_type);
            if effects.any(|effect| effect.is_handler() || self.job.is_changed_by(effect))
                || mapping.rules.may_change_type(&group.event_type)
            {
                types.insert(group.event_type.clone());
            } else {
                samples.extend([group.first_seq, group.last_seq]);
            }
        }

        let mut pages = EventPages::new(&samples);
        while let Some(events) = pages.next(conn).await? {
            for event in events {
                let Some(body) = &event.body else { continue };
                let today = mapping.look(&headers::read(&event.headers), body, |reader| {
                    mapping.stored_type(&event, &reader)
                });
                if today != event.event_type && !event.position.is_import() {
                    types.insert(event.event_type);
                }
            }
        }
        Ok(types)
    }

    /// Returns patterns for `like`, of which one matches each attempt that ran an effect of the
    /// table. An effect's default name ends with its table.
    fn name_patterns(&self) -> BTreeSet<String> {
        let table = &self.job.table;
        let effects = self.source.effects.iter();
        let names = effects
            .filter(|effect| may_write(effect, table))
            .map(|effect| effect.name())
            .filter(|name| !name.ends_with(table));

        // JSON may have escaped any other character.
        let is_special = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ' ';
        let pattern = |name: &str| format!("%{}\"%", name.replace(is_special, "%"));
        names.chain([&**table]).map(pattern).collect()
    }
}
