//! Reads one row of an earlier handler's table.
//!
//! If a key is imported by mistake, its event is lost, because the retry counts as a duplicate. If
//! a key is skipped by mistake, its event is applied twice. An unknown status is therefore
//! reported, and never guessed.

use anyhow::{bail, ensure};
use sekali_db::TextRow;
use sekali_model::event::StoredAnswer;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_repair::import_keys::ImportedKey;
use serde::de::IgnoredAny;

const ID: &[&str] = &["event_id", "idempotency_key"];
const TENANT: &[&str] = &["tenant", "tenant_id", "scope"];
const STATUS: &[&str] = &["status", "state"];
const TYPE: &[&str] = &["event_type"];
const CODE: &[&str] = &["response_code", "response_status"];
const BODY: &[&str] = &["response_body"];
const CONTENT_TYPE: &[&str] = &["content_type"];
/// A row is unfinished if any of these is false or null.
const FLAGS: &[&str] = &[
    "processed",
    "processed_at",
    "completed_at",
    "success",
    "succeeded",
    "is_processed",
];
const COMPLETED: &[&str] = &[
    "completed",
    "complete",
    "processed",
    "done",
    "success",
    "succeeded",
    "ok",
];
const UNFINISHED: &[&str] = &[
    "",
    "failed",
    "error",
    "processing",
    "in_progress",
    "pending",
    "received",
    "started",
    "queued",
];

/// Whether the handler completed an event.
pub(super) enum Completion {
    Done(ImportedKey),
    Unfinished,
}

/// A row that has an id column.
pub(super) struct HandlerRow {
    values: TextRow,
    /// Whether `status` is the status of a payment, not of the handler's work.
    /// Such a row commits together with that work, so a payment that FAILED is a completed event.
    has_payment_status: bool,
}

impl HandlerRow {
    pub(super) fn new(values: TextRow, table: Option<&str>) -> anyhow::Result<Self> {
        let table = table.and_then(|name| name.rsplit('.').next());
        // The `idempotency_key` of this table belongs to an API request, not to the event.
        ensure!(
            table != Some("djstripe_event"),
            "use --query \"select id as event_id from djstripe_event\""
        );

        let has_payment_status =
            table == Some("processed_webhooks") && values.contains_key("order_id");
        let row = Self {
            values,
            has_payment_status,
        };
        if row.column(ID).is_none() {
            let mut names = Vec::from_iter(row.values.keys().map(String::as_str));
            names.sort_unstable();
            bail!(
                "there is no column event_id or idempotency_key, only {}; name the one with the event's id, \
                 as in --query \"select COLUMN as event_id from {}\"",
                names.join(", "),
                table.unwrap_or("TABLE")
            );
        }
        Ok(row)
    }

    /// Returns the names of the columns that are used, and of those that are ignored.
    pub(super) fn columns(&self) -> (Vec<String>, Vec<String>) {
        let first = |names: &[&'static str]| {
            names
                .iter()
                .copied()
                .find(|name| self.values.contains_key(*name))
        };
        let chosen: Vec<&str> = [ID, TENANT, STATUS, TYPE, CODE, BODY, CONTENT_TYPE]
            .into_iter()
            .filter_map(first)
            .collect();
        let mut names: Vec<String> = self.values.keys().cloned().collect();
        names.sort();
        names
            .into_iter()
            .partition(|name| chosen.contains(&&**name) || FLAGS.contains(&&**name))
    }

    /// Returns whether any column says whether the handler succeeded.
    pub(super) fn has_outcome_column(&self) -> bool {
        [STATUS, FLAGS, CODE]
            .iter()
            .any(|names| self.column(names).is_some())
    }

    pub(super) fn has_tenant_column(&self) -> bool {
        self.column(TENANT).is_some()
    }

    /// Reads the row's key, if the handler completed its event.
    /// `completed` replaces the usual statuses if it is not empty.
    pub(super) fn read(
        &self,
        completed: &[String],
        default_tenant: Option<&str>,
        types: &super::types::KnownTypes,
    ) -> Result<Completion, String> {
        if !self.is_completed(completed)? {
            return Ok(Completion::Unfinished);
        }

        let mut key = ImportedKey::default();
        key.answer = self.answer()?;
        // With these statuses, the handler refused the request or asked for a retry, so it has not
        // completed the event.
        if key
            .answer
            .as_ref()
            .is_some_and(|answer| matches!(answer.status, 401 | 408 | 425 | 429 | 500..))
        {
            return Ok(Completion::Unfinished);
        }

        key.event_id = self
            .text(ID)?
            .filter(|id| !id.trim().is_empty())
            .ok_or("the id is empty")?
            .to_owned();
        key.scope = self
            .text(TENANT)?
            .or(default_tenant)
            .unwrap_or_default()
            .to_owned();
        key.event_type = self
            .text(TYPE)?
            .filter(|name| !name.is_empty())
            .map(|name| types.translate(name))
            .transpose()?;
        Ok(Completion::Done(key))
    }

    fn is_completed(&self, completed: &[String]) -> Result<bool, String> {
        let is_false = |flag: &Option<Vec<u8>>| {
            matches!(
                flag.as_deref(),
                None | Some(b"" | b"0" | b"f" | b"false" | b"\0")
            )
        };
        if FLAGS
            .iter()
            .filter_map(|name| self.values.get(*name))
            .any(is_false)
        {
            return Ok(false);
        }

        if self.column(STATUS).is_none() {
            return Ok(true);
        }
        let status = self.text(STATUS)?.unwrap_or_default().trim().to_lowercase();
        match status.as_str() {
            _ if !completed.is_empty() => {
                Ok(completed.iter().any(|word| word.to_lowercase() == status))
            }
            word if self.has_payment_status => Ok(!["processing", "in_progress"].contains(&word)),
            word if COMPLETED.contains(&word) => Ok(true),
            word if UNFINISHED.contains(&word) => Ok(false),
            _ => Err(format!(
                "the status {status:?} is unknown; list all statuses that mean completed with --completed"
            )),
        }
    }

    fn answer(&self) -> Result<Option<StoredAnswer>, String> {
        let code = self.text(CODE)?;
        let body = self.column(BODY).cloned().flatten();
        if code.is_none() && body.is_none() {
            return Ok(None);
        }
        let status = code
            .unwrap_or("200")
            .parse()
            .ok()
            .filter(|code| (200..600).contains(code))
            .ok_or("response_code is not an HTTP status")?;
        let body = body.unwrap_or_default();
        let content_type = match self.text(CONTENT_TYPE)? {
            Some(stored) => stored,
            None if serde_json::from_slice::<IgnoredAny>(&body).is_ok() => "application/json",
            None => "text/plain",
        };
        Ok(Some(StoredAnswer {
            status,
            headers: vec![("content-type".into(), content_type.into())],
            body,
        }))
    }

    /// Returns the value of the first of these columns that exists.
    fn column(&self, names: &[&str]) -> Option<&Option<Vec<u8>>> {
        names.iter().find_map(|name| self.values.get(*name))
    }

    fn text(&self, names: &[&str]) -> Result<Option<&str>, String> {
        let Some(Some(bytes)) = self.column(names) else {
            return Ok(None);
        };
        match str::from_utf8(bytes) {
            Ok(text) if text.len() <= MAX_KEY_BYTES && !text.contains(char::is_control) => {
                Ok(Some(text))
            }
            _ => Err(format!(
                "{} is not one line of text of at most {MAX_KEY_BYTES} bytes",
                names[0]
            )),
        }
    }
}
