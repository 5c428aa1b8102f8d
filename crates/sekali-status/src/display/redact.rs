//! Redacts stored rows before users see them.
//!
//! Errors and topics may quote a private value. Hashes are hidden too, because a short value can be
//! guessed from a body's hash and the rest of the body.

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::private::{HIDDEN, Private};
use sekali_verify::Pointer;

use crate::reports::{EventHistory, EventRow, ReadEvents};

/// Removes private values and hashes from an event's history.
pub async fn redact_history(
    history: &mut EventHistory,
    store: &Store,
    paths: &[Pointer],
) -> Result<()> {
    if paths.is_empty() {
        return Ok(());
    }

    let private = private(history.body.as_deref(), paths);
    let redact = |text: &mut Option<String>| {
        *text = text.as_deref().map(|text| private.left_out_of(text));
    };
    redact(&mut history.event.error_message);
    redact(&mut history.event.result.error);
    for message in &mut history.messages {
        redact(&mut message.topic);
        redact(&mut message.message);
    }
    let attempts = history.attempts.iter_mut().map(|row| &mut row.message);
    let sends = history.sends.iter_mut().map(|row| &mut row.message);
    attempts.chain(sends).for_each(redact);

    let deliveries = history
        .deliveries
        .iter_mut()
        .map(|row| &mut row.payload_hash);
    let variants = history.variants.iter_mut().map(|row| &mut row.payload_hash);
    for hash in deliveries.chain(variants) {
        HIDDEN.clone_into(hash);
    }
    hide_hashes(&mut history.event);

    match &mut history.entity {
        Some(entity) => redact_rows(&mut entity.events, store, paths).await,
        None => Ok(()),
    }
}

/// Removes private values and hashes from a list of events.
pub async fn redact_rows(rows: &mut [EventRow], store: &Store, paths: &[Pointer]) -> Result<()> {
    if paths.is_empty() {
        return Ok(());
    }
    rows.iter_mut().for_each(hide_hashes);
    let errors = rows
        .iter_mut()
        .flat_map(|row| {
            [
                (row.seq, &mut row.error_message),
                (row.seq, &mut row.result.error),
            ]
        })
        .collect();
    redact_errors(errors, store, paths).await
}

/// Removes private values from errors.
/// Each error comes with the sequence number of the event that it may quote.
pub async fn redact_errors(
    mut errors: Vec<(i64, &mut Option<String>)>,
    store: &Store,
    paths: &[Pointer],
) -> Result<()> {
    if paths.is_empty() {
        return Ok(());
    }

    let mut seqs: Vec<i64> = errors
        .iter()
        .filter(|(_, error)| error.is_some())
        .map(|(seq, _)| *seq)
        .collect();
    seqs.sort_unstable();
    seqs.dedup();

    while !seqs.is_empty() {
        // If the bodies are large, the store returns only some of them.
        let batch = ReadEvents { seqs: seqs.clone() };
        let (events, read_len) = store.read(batch).await?;
        seqs.drain(..read_len);
        for event in events {
            let private = private(event.body.as_deref(), paths);
            for (_, error) in errors.iter_mut().filter(|(seq, _)| *seq == event.row.seq) {
                **error = error.as_deref().map(|text| private.left_out_of(text));
            }
        }
    }
    Ok(())
}

/// Collects a body's private values. If the body was pruned, none are known, and a text keeps only
/// the redaction that it got when it was stored.
fn private(body: Option<&[u8]>, paths: &[Pointer]) -> Private {
    body.map(|body| Private::of(body, paths))
        .unwrap_or_default()
}

fn hide_hashes(row: &mut EventRow) {
    // An imported key has no hash to hide.
    if !row.payload_hash.is_empty() {
        HIDDEN.clone_into(&mut row.payload_hash);
    }
    row.content_hash = row.content_hash.take().map(|_| HIDDEN.to_owned());
}
