//! Finds events that lose against an older event, because the older one was stored before the
//! source named its time zone.
//!
//! Example: with `time_offset = "+02:00"`, 15:00 in July was stored as 13:00 UTC. After a change to
//! `Africa/Cairo`, the next event at 15:10 is stored as 12:10 UTC, and so looks older. Stored
//! positions never change, so an operator has to repair such an entity.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Value};
use sekali_engine::store::find_event;
use sekali_sources::Source;

/// How many sequence numbers before the new events are searched for an older event.
const LOOK_BACK: i64 = 10_000;
/// The most bodies that one search reads, and the most findings that a source keeps.
pub(super) const MAX_SHIFTED: usize = 200;

/// Returns the `seq` of such events among the new ones.
/// Only a source that names a zone is searched.
pub(super) async fn find_shifted(
    conn: &mut Conn<'_>,
    source: &Source,
    new: RangeInclusive<i64>,
) -> Result<Vec<i64>> {
    // `webhook_positions` lacks events that wait for their time.
    // The inner limit keeps the planner on the range of `seq`.
    const TIMES: &str = "select seq, scope, entity_type, entity_id, occurred_at from \
        (select seq, source, scope, entity_type, entity_id, source_version, occurred_at from webhook_inbox \
        where seq >= ? and seq <= ? order by seq limit ?) i \
        where source = ? and entity_id <> '' and source_version is null and occurred_at is not null order by seq";
    let is_name = |offset: &str| offset != "Z" && !offset.starts_with(['+', '-']);
    if !source.time_offset().is_some_and(is_name) {
        return Ok(Vec::new());
    }

    let (first, last) = (new.start() - LOOK_BACK, *new.end());
    let values = [
        first.into(),
        last.into(),
        (last - first + 1).into(),
        Value::Text(&source.id),
    ];
    let events = conn.query(TIMES, &values, |row| {
        let entity = [
            row.get("scope")?,
            row.get("entity_type")?,
            row.get("entity_id")?,
        ];
        Ok((entity, row.get("occurred_at")?, row.get("seq")?))
    });
    let events: Vec<([String; 3], i64, i64)> = events.await.step("compare the times of events")?;

    // Find the new events that are stored with an earlier time than a previous event of their
    // entity.
    let (mut winners, mut losers) = (HashMap::new(), Vec::new());
    for (entity, at, seq) in events {
        let (winner_at, winner) = winners.entry(entity).or_insert((at, seq));
        if at >= *winner_at {
            (*winner_at, *winner) = (at, seq);
        } else if new.contains(&seq) && losers.len() < MAX_SHIFTED {
            losers.push((seq, at, *winner));
        }
    }

    // Most of those are simply late.
    // Read the winner's time again with the current settings, and see whether it would still win.
    let mut shifted = Vec::new();
    for (seq, at, winner) in losers {
        let winner = find_event(conn, winner).await?;
        let true_time = winner.and_then(|winner| source.mapping.stored_time(winner));
        if true_time.is_some_and(|winner_at| winner_at <= at) {
            shifted.push(seq);
        }
    }
    Ok(shifted)
}
