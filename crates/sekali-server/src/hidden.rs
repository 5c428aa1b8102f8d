//! What is left out of rows for people: whoever knows the hash of a body and the rest of it can guess a short value, and errors and
//! topics may quote one.

use sekali::Store;
use sekali::private::{HIDDEN, Private};
use sekali::store::{EventRow, ReadEvents, Story};
use sekali_verify::Pointer;

/// Leaves out of a story what tells of private values.
pub(crate) async fn hide_in(
    story: &mut Story,
    store: &Store,
    places: &[Pointer],
) -> sekali::Result<()> {
    if places.is_empty() {
        return Ok(());
    }
    let private = private(story.body.as_deref(), places);
    let hidden = |text: &mut Option<String>| {
        *text = text.as_deref().map(|text| private.left_out_of(text));
    };
    hidden(&mut story.event.error_message);
    for message in &mut story.messages {
        hidden(&mut message.topic);
        hidden(&mut message.message);
    }
    let attempts = story.attempts.iter_mut().map(|row| &mut row.message);
    let sends = story.sends.iter_mut().map(|row| &mut row.message);
    attempts.chain(sends).for_each(hidden);
    let deliveries = story.deliveries.iter_mut().map(|row| &mut row.payload_hash);
    let variants = story.variants.iter_mut().map(|row| &mut row.payload_hash);
    for hash in deliveries.chain(variants) {
        HIDDEN.clone_into(hash);
    }
    hide_hashes(&mut story.event);
    match &mut story.entity {
        Some(entity) => hide_in_rows(&mut entity.events, store, places).await,
        None => Ok(()),
    }
}

/// Leaves the same out of the rows of a list.
pub(crate) async fn hide_in_rows(
    rows: &mut [EventRow],
    store: &Store,
    places: &[Pointer],
) -> sekali::Result<()> {
    if places.is_empty() {
        return Ok(());
    }
    rows.iter_mut().for_each(hide_hashes);
    let mut seqs: Vec<i64> = rows
        .iter()
        .filter(|row| row.error_message.is_some())
        .map(|row| row.seq)
        .collect();
    while !seqs.is_empty() {
        // Bodies that are long take more than one turn.
        let part = ReadEvents { seqs: seqs.clone() };
        let (events, looked_at) = store.read(part).await?;
        seqs.drain(..looked_at);
        for event in events {
            let private = private(event.body.as_deref(), places);
            let row = rows.iter_mut().find(|row| row.seq == event.row.seq);
            if let Some(message) = row.and_then(|row| row.error_message.as_mut()) {
                *message = private.left_out_of(message);
            }
        }
    }
    Ok(())
}

/// Finds what is private in a body; where that is gone, what was written about it has to do without it already.
fn private(body: Option<&[u8]>, places: &[Pointer]) -> Private {
    body.map(|body| Private::of(body, places))
        .unwrap_or_default()
}

fn hide_hashes(row: &mut EventRow) {
    HIDDEN.clone_into(&mut row.payload_hash);
    row.content_hash = row.content_hash.take().map(|_| HIDDEN.to_owned());
}
