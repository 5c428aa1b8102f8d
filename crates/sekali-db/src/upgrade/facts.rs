//! Fills the columns of schema 25 from the places where earlier versions kept those facts.
//!
//! The texts and JSON shapes in here are stored data, so they never change.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};

use crate::conn::Conn;
use crate::error::DbError;
use crate::value::Value;

/// The version whose migration includes [`convert`].
pub(crate) const VERSION: usize = 25;

/// Runs in the transaction that records [`VERSION`].
pub(crate) async fn convert(conn: &mut Conn<'_>) -> Result<(), DbError> {
    for statement in MARKERS {
        conn.execute(statement, &[]).await?;
    }
    convert_jobs(conn).await?;
    convert_unhandled(conn).await
}

/// A header's value cannot imitate a member, because its quotes are escaped.
const MARKERS: [&str; 5] = [
    // The inbox is read only once. MySQL assigns from left to right, so `origin` comes last.
    //
    // The form of a key matters only if the event has been forwarded, or still will be. The test
    // for that spares reading most payloads.
    r#"update webhook_inbox set
        allowed_effects = coalesce(allowed_effects,
            (select 'rows' from webhook_payloads p where p.seq = webhook_inbox.seq and p.headers like '{":effects":"rows"%')),
        key_form = coalesce(key_form,
            (select case when p.headers like '%":key":"scoped"%' then 'scoped' when p.headers like '%":key":"percent"%' then 'percent' end
             from webhook_payloads p where p.seq = webhook_inbox.seq)),
        status_detail_at = case when processing_status = 'ignored_unmatched' and error_message like 'a live event runs nothing%'
            then processed_at else status_detail_at end,
        status_detail = case when processing_status = 'ignored_unmatched' and error_message like 'a live event runs nothing%'
            then 'live_ignored' else status_detail end,
        origin = coalesce(origin,
            case when signature_valid = 0 then case length(payload_hash) when 0 then 'imported' else 'reconciled' end end)
    where (signature_valid = 0 and origin is null)
        or (processing_status = 'ignored_unmatched' and error_message like 'a live event runs nothing%' and status_detail is null)
        or (key_form is null
            and (response is not null or attempts > 1 or processing_status not in ('processed', 'ignored_unmatched', 'ignored_out_of_order'))
            and (select p.headers from webhook_payloads p where p.seq = webhook_inbox.seq) like '%":key":"%')"#,
    "update webhook_inbox set overtaken_at = processed_at
    where next_attempt_at > 0 and processing_status = 'dead_letter' and error_message =
        'a later event of the same entity was applied while this one waited for a row; a redrive would overwrite its values'",
    "update webhook_inbox set status_detail_at = next_attempt_at, status_detail = case
        when error_message like 'stalled: waiting for a lock: %' then 'waiting_for_lock'
        when error_message like 'stalled: the object cannot be fetched: %' then 'waiting_for_provider'
        else 'waiting_for_table' end
    where next_attempt_at > 0 and processing_status = 'received' and status_reason = 'effect_failed' and status_detail is null",
    "update webhook_outbox set held_for = (select i.source from webhook_inbox i where i.seq = webhook_outbox.inbox_seq)
    where next_attempt_at > 0 and error_message like 'held until the first import%'",
    "update webhook_outbox_attempts set kind = 'retry_note' where attempt = 0 and kind is null",
];

/// Moves what is not about a job out of `webhook_reconciliations`.
async fn convert_jobs(conn: &mut Conn<'_>) -> Result<(), DbError> {
    const ROWS: &str =
        "select source, scheduled_at, checked_until, findings from webhook_reconciliations";
    const FIRST_IMPORT: &str =
        "insert into webhook_first_imports (source, due_at, began_at) values (?, ?, ?)";
    const DELETE: &str = "delete from webhook_reconciliations where source = ?";

    let rows = conn.query(ROWS, &[], |row| {
        let times: (i64, Option<i64>) = (row.get("scheduled_at")?, row.get("checked_until")?);
        let findings: Option<String> = row.get("findings")?;
        Ok((
            row.get::<String>("source")?,
            times,
            findings.unwrap_or_default(),
        ))
    });
    for (key, (due_at, began_at), findings) in rows.await? {
        match key.split_once('/') {
            None => {
                convert_missing(conn, &key, &findings).await?;
                continue;
            }
            Some(("", "incidents")) => convert_incidents(conn, &findings).await?,
            Some((source, "first_import")) => {
                let values = [source.into(), due_at.into(), began_at.into()];
                conn.execute(FIRST_IMPORT, &values).await?;
            }
            Some(_) => continue,
        }
        conn.execute(DELETE, &[Value::Text(&key)]).await?;
    }
    Ok(())
}

/// Splits one object, which has the incidents of every source.
async fn convert_incidents(conn: &mut Conn<'_>, json: &str) -> Result<(), DbError> {
    const INSERT: &str = "insert into webhook_incidents (source, updated_at, fills, strays, disagreements, wrong_units) \
        values (?, 0, ?, ?, ?, ?)";
    let all: serde_json::Map<String, Json> = serde_json::from_str(json).unwrap_or_default();
    for (source, own) in &all {
        let kinds = ["fills", "strays", "disagreements", "wrong_units"];
        let columns = kinds.map(|kind| own[kind].to_string());
        let mut values = vec![Value::Text(source)];
        values.extend(columns.iter().map(|json| Value::Text(json)));
        conn.execute(INSERT, &values).await?;
    }
    Ok(())
}

/// Gives a source's missing events their types, which were listed with digests of the events' keys.
async fn convert_missing(conn: &mut Conn<'_>, source: &str, json: &str) -> Result<(), DbError> {
    #[derive(Deserialize)]
    struct EventType {
        name: String,
        is_new: bool,
    }
    #[derive(Deserialize)]
    struct Findings {
        missing: Vec<(EventType, std::collections::HashSet<String>)>,
        log_start_ms: Option<i64>,
    }

    const KEYS: &str = "select scope, event_id from webhook_missing where source = ?";
    const TYPE: &str = "update webhook_missing set event_type = ?, is_new_type = ? where source = ? and scope = ? and event_id = ?";
    const LOG_START: &str =
        "update webhook_reconciliations set log_start_at = ?, findings = null where source = ?";

    let Ok(findings) = serde_json::from_str::<Findings>(json) else {
        return Ok(());
    };
    let source = [Value::Text(source)];
    let keys = conn.query(KEYS, &source, |row| {
        Ok([row.get::<String>("scope")?, row.get("event_id")?])
    });
    for [scope, event_id] in keys.await? {
        let digest = hex::encode(&Sha256::digest(format!("{scope}\n{event_id}"))[..8]);
        let mut groups = findings.missing.iter();
        if let Some((own, _)) = groups.find(|(_, digests)| digests.contains(&digest)) {
            let is_new = i64::from(own.is_new).into();
            let values = [
                Value::Text(&own.name),
                is_new,
                source[0],
                Value::Text(&scope),
                Value::Text(&event_id),
            ];
            conn.execute(TYPE, &values).await?;
        }
    }
    let values = [findings.log_start_ms.into(), source[0]];
    conn.execute(LOG_START, &values).await.map(drop)
}

/// Splits `awaited`, which was a list of types. Its last element may be all the rest, as JSON.
async fn convert_unhandled(conn: &mut Conn<'_>) -> Result<(), DbError> {
    const ROWS: &str =
        "select source, scope, entity_type, entity_id, awaited from webhook_unhandled";
    const SAVE: &str = "update webhook_unhandled set awaited = ?, ignored_seqs = ?, known_seqs = ?, may_be_booked = ? \
        where source = ? and scope = ? and entity_type = ? and entity_id = ?";

    let rows = conn.query(ROWS, &[], |row| {
        let key: [String; 4] = [
            row.get("source")?,
            row.get("scope")?,
            row.get("entity_type")?,
            row.get("entity_id")?,
        ];
        Ok((key, row.get::<String>("awaited")?))
    });
    for (key, awaited) in rows.await? {
        let types: Vec<String> = serde_json::from_str(&awaited).unwrap_or_default();
        let rest = types
            .last()
            .and_then(|json| serde_json::from_str(json).ok());
        let lost = rest
            .filter(Json::is_object)
            .unwrap_or_else(|| json!({ "awaited": [{ "types": types, "digest": 0 }] }));

        let columns = ["awaited", "ignored", "known"].map(|name| lost[name].to_string());
        let mut values = Vec::from_iter(columns.iter().map(|json| Value::Text(json)));
        values.push(i64::from(lost["may_be_booked"] == true).into());
        values.extend(key.iter().map(|part| Value::Text(part)));
        conn.execute(SAVE, &values).await?;
    }
    Ok(())
}
