//! Finds the messages that must not be in flight together with a claimed one.
//!
//! An application can get several messages for one event: the event's own, those that are only for
//! its `latest` handlers, and replays. A library runs the event's pending tasks for each of them.
//! So two at once would both send a buyer's receipt.
//!
//! No lock keeps them apart. A claim commits before its messages are read, and this search is part
//! of that read. So if two nodes claim two such messages, at least one sees the other's claim, and
//! postpones its own message.

use std::collections::{BTreeSet, HashSet};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Value};
use sekali_model::reason::Status;

use super::leased_message::LeasedMessage;
use crate::store::chunks::parse_seqs;

static MESSAGES_OF_EVENT: Select = Select::new(
    "seq, destination, processing_status, next_attempt_at",
    "webhook_outbox",
    "inbox_seq = {0}",
    &[Kind::Int],
);

static LEASED_CHUNKS: Select = Select::new(
    "seqs",
    "webhook_outbox_parcels",
    "destination = {0} and lease_holder is not null",
    &[Kind::Key],
);

/// A message of the same event as a claimed one.
struct SiblingMessage {
    seq: i64,
    destination: String,
    status: Option<Status>,
    due_at_ms: Option<i64>,
}

/// Sets [`LeasedMessage::rivals`] for the messages to applications.
pub(super) async fn read(conn: &mut Conn<'_>, messages: &mut [LeasedMessage]) -> Result<()> {
    let mut for_apps: Vec<&mut LeasedMessage> = messages
        .iter_mut()
        .filter(|message| message.handler_position.is_some())
        .collect();

    let events: ValueRows<'_> = for_apps.iter().map(|message| message.inbox_seq).collect();
    let siblings = conn.select_all(&MESSAGES_OF_EVENT, &events, |index, row| {
        let sibling = SiblingMessage {
            seq: row.get("seq")?,
            destination: row.get("destination")?,
            status: row.get("processing_status")?,
            due_at_ms: row.get("next_attempt_at")?,
        };
        Ok((index, sibling))
    });

    let mut if_leased = Vec::new();
    for (index, sibling) in siblings.await.step("read an event's other messages")? {
        let message = &mut for_apps[index];
        if sibling.destination != message.destination {
            continue;
        }
        let is_first_try = message.token.is_none();
        match rivalry(&sibling, message.seq, is_first_try) {
            Rivalry::Rival => message.rivals.push(sibling.seq),
            Rivalry::IfChunkIsLeased => if_leased.push((index, sibling)),
            Rivalry::Harmless => {}
        }
    }

    // This reads all chunks of a destination, but only if a retry meets a replay.
    let destinations = BTreeSet::from_iter(if_leased.iter().map(|(_, other)| &*other.destination));
    let leased = read_leased_chunks(conn, destinations).await?;
    for (index, sibling) in &if_leased {
        if leased.contains(&sibling.seq) {
            for_apps[*index].rivals.push(sibling.seq);
        }
    }
    Ok(())
}

/// Returns the `seq` of each message in a leased chunk of these destinations.
async fn read_leased_chunks(
    conn: &mut Conn<'_>,
    destinations: BTreeSet<&str>,
) -> Result<HashSet<i64>> {
    let mut keys = ValueRows::with_capacity(1, destinations.len());
    for destination in destinations {
        keys.push([Value::Text(destination)]);
    }
    let chunks = conn.select_all(&LEASED_CHUNKS, &keys, |_, row| {
        Ok(parse_seqs(&row.get::<String>("seqs")?))
    });
    let chunks = chunks.await.step("read the leased chunks of messages")?;
    Ok(chunks.into_iter().flatten().collect())
}

/// Whether a claimed message has to give way to another message of its event.
#[derive(Debug, PartialEq, Eq)]
enum Rivalry {
    Rival,
    IfChunkIsLeased,
    Harmless,
}

/// Decides whether the claimed message `seq` has to give way to `sibling`.
///
/// The claim of a chunk does not change its messages' rows, so a row cannot show whether a message
/// in a chunk is in flight.
fn rivalry(sibling: &SiblingMessage, seq: i64, is_first_try: bool) -> Rivalry {
    let is_in_chunk = sibling.status == Some(Status::Received) && sibling.due_at_ms.is_none();
    let is_claimed = sibling.status == Some(Status::Processing);
    if sibling.seq == seq || !(is_in_chunk || is_claimed) {
        return Rivalry::Harmless;
    }

    // An earlier message in a chunk counts even before it is claimed. That lets an event's own
    // message go before the one for `latest` handlers.
    if sibling.seq < seq {
        return Rivalry::Rival;
    }

    // So while this message is still in its chunk, no later one has been sent. That assumes that
    // the messages of one event commit in the order of their `seq`, which the lock on the event's
    // entity ensures. An event without an entity would need two replays at the same moment.
    if is_first_try {
        return Rivalry::Harmless;
    }

    // A retry must not wait for a later chunk that is not leased. Claims take due retries before
    // chunks, so thousands of such retries would keep every chunk from being claimed.
    if is_in_chunk {
        Rivalry::IfChunkIsLeased
    } else {
        Rivalry::Rival
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_message_counts_before_its_chunk_is_leased() {
        let sibling = |seq, status, due_at_ms| SiblingMessage {
            seq,
            destination: "app".to_owned(),
            status: Some(status),
            due_at_ms,
        };
        let in_chunk = |seq| sibling(seq, Status::Received, None);
        let retry_of_5 = |sibling| rivalry(&sibling, 5, false);

        assert_eq!(retry_of_5(in_chunk(4)), Rivalry::Rival);
        assert_eq!(retry_of_5(in_chunk(6)), Rivalry::IfChunkIsLeased);
        assert_eq!(rivalry(&in_chunk(6), 5, true), Rivalry::Harmless);

        assert_eq!(
            retry_of_5(sibling(6, Status::Processing, Some(0))),
            Rivalry::Rival
        );
        assert_eq!(
            retry_of_5(sibling(4, Status::Failed, Some(0))),
            Rivalry::Harmless
        );
    }
}
