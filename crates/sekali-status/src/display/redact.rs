//! Redacts stored rows before users see them.
//!
//! A viewer gets facts, and no content. Every field that may quote a body is replaced as a whole,
//! so nothing depends on a list of paths. A new field of that kind belongs here.
//!
//! Everybody else gets the content without its private values. Hashes are hidden from them too,
//! because a short value can be guessed from a body's hash and the rest of the body.

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::private::{HIDDEN, Private};
use sekali_model::reason::Status;
use sekali_verify::Pointer;

use crate::reports::messages::MessageRow;
use crate::reports::{CurrentEntity, EventHistory, EventRow, ReadEvents, RowLookup};

/// What a user may see.
#[derive(Clone, Debug)]
pub struct Audience {
    /// The paths of the body values to hide.
    pub private: Vec<Pointer>,
    /// Whether the user may see bodies, and what is read from them or quotes them.
    pub sees_content: bool,
}

impl Audience {
    /// Returns the audience that sees everything but the private values.
    pub fn with_content(private: &[Pointer]) -> Self {
        Self {
            private: private.to_vec(),
            sees_content: true,
        }
    }

    /// Redacts an event's history. It keeps the bodies, which are never serialized.
    pub async fn redact_history(&self, history: &mut EventHistory, store: &Store) -> Result<()> {
        let private = self.private_values(history.body.as_deref());
        let redact = |text: &mut Option<String>| self.redact_text(text, &private);

        redact(&mut history.event.error_message);
        redact(&mut history.event.result.error);
        self.hide_attributes(&mut history.event);
        for message in &mut history.messages {
            redact(&mut message.topic);
            if is_error(message) {
                redact(&mut message.message);
            }
        }
        // Attempt 0 is an operator's note, which the audit log shows to everybody.
        let attempts = history.attempts.iter_mut();
        let attempts = attempts.filter(|row| row.attempt > 0 || self.sees_content);
        attempts.for_each(|row| redact(&mut row.message));
        let sends = history.sends.iter_mut();
        let sends = sends.filter(|row| row.status != Status::Processed.code());
        sends.for_each(|row| redact(&mut row.message));

        if self.hides_hashes() {
            let deliveries = history.deliveries.iter_mut();
            deliveries.for_each(|row| HIDDEN.clone_into(&mut row.payload_hash));
            let variants = history.variants.iter_mut();
            variants.for_each(|row| HIDDEN.clone_into(&mut row.payload_hash));
        }
        if !self.sees_content {
            history.headers = None;
            let variants = history.variants.iter_mut();
            variants.for_each(|row| "{}".clone_into(&mut row.headers));
        }

        match &mut history.entity {
            Some(entity) => self.redact_rows(&mut entity.events, store).await,
            None => Ok(()),
        }
    }

    /// Redacts a list of events.
    pub async fn redact_rows(&self, rows: &mut [EventRow], store: &Store) -> Result<()> {
        rows.iter_mut().for_each(|row| self.hide_attributes(row));
        let errors = rows.iter_mut().flat_map(|row| {
            [
                (row.seq, &mut row.error_message),
                (row.seq, &mut row.result.error),
            ]
        });
        self.redact_errors(errors.collect(), store).await
    }

    /// Redacts a list of messages.
    pub async fn redact_messages(&self, rows: &mut [MessageRow], store: &Store) -> Result<()> {
        let failed = rows.iter_mut().filter(|row| is_error(row));
        let errors = failed.map(|row| (row.event_seq, &mut row.message));
        self.redact_errors(errors.collect(), store).await
    }

    /// Redacts errors. Each comes with the sequence number of the event that it may quote.
    pub async fn redact_errors(
        &self,
        mut errors: Vec<(i64, &mut Option<String>)>,
        store: &Store,
    ) -> Result<()> {
        if !self.sees_content {
            errors.into_iter().for_each(|(_, error)| hide_text(error));
            return Ok(());
        }
        // An error has lost its private values when it was stored. Only the paths may be newer.
        if self.private.is_empty() {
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
                let private = self.private_values(event.body.as_deref());
                for (_, error) in errors.iter_mut().filter(|(seq, _)| *seq == event.row.seq) {
                    self.redact_text(error, &private);
                }
            }
        }
        Ok(())
    }

    /// Redacts an entity's rows. Their private values are hidden already.
    pub fn redact_current(&self, entity: &mut CurrentEntity) {
        if self.sees_content {
            return;
        }
        for row in &mut entity.rows {
            if let RowLookup::Unreadable(why) = &mut row.lookup {
                HIDDEN.clone_into(why);
            }
            for value in &mut row.values {
                value.value = Some(HIDDEN.to_owned());
                hide_text(&mut value.instead_of);
            }
        }
    }

    /// Collects a body's private values. If the body was pruned, none are known, and a text keeps
    /// only the redaction that it got when it was stored.
    fn private_values(&self, body: Option<&[u8]>) -> Private {
        body.map(|body| Private::of(body, &self.private))
            .unwrap_or_default()
    }

    pub(crate) fn redact_text(&self, text: &mut Option<String>, private: &Private) {
        if self.sees_content {
            *text = text.as_deref().map(|text| private.left_out_of(text));
        } else {
            hide_text(text);
        }
    }

    fn hides_hashes(&self) -> bool {
        !self.sees_content || !self.private.is_empty()
    }

    fn hide_attributes(&self, row: &mut EventRow) {
        if self.hides_hashes() {
            // An imported key has no hash to hide.
            if !row.payload_hash.is_empty() {
                HIDDEN.clone_into(&mut row.payload_hash);
            }
            hide_text(&mut row.content_hash);
        }
        if !self.sees_content {
            hide_text(&mut row.source_url);
            hide_text(&mut row.producer);
        }
    }
}

/// Returns whether a message's text is an error. That of a delivered one says which handlers ran.
fn is_error(message: &MessageRow) -> bool {
    message.status != Status::Processed.code()
}

fn hide_text(text: &mut Option<String>) {
    if let Some(text) = text {
        HIDDEN.clone_into(text);
    }
}
