//! Prefills an inbox with SQL. The events have no payloads, as after pruning.
//! Half of the ids rise, and half are random.

use rusqlite::Connection;

use crate::error::Result;
use crate::servers::BenchDatabase;

pub(crate) fn sqlite(path: &std::path::Path, keys: u64) -> Result<()> {
    let db = Connection::open(path)?;
    db.execute_batch(
        "pragma journal_mode = wal; pragma synchronous = off; pragma cache_size = -1000000;",
    )?;
    let sql = "with recursive n(i) as (select 1 union all select i + 1 from n where i < ?1)
        insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at,
            type_rank, payload_hash, fingerprint, signature_valid, received_at, processed_at, processing_status, attempts)
        select 'research', '', case i % 2 when 0 then printf('evt_%s', lower(hex(randomblob(12)))) else printf('evs_%020d', i) end,
            'research.document.updated', 'research_document', printf('doc_%06d', i % 10000), -i, 1756116930000000000, 0,
            randomblob(32), randomblob(36), 1, ?2, ?2, 'processed', 1 from n";
    // Use the current time, or retention would prune the rows during the run.
    db.execute(
        sql,
        [keys as i64, sekali_model::clock::Clock::System.now_ms()],
    )?;
    db.execute_batch(
        "insert into webhook_positions (entity_id, entity_type, source, scope, source_version, seq)
            select entity_id, entity_type, source, scope, source_version, seq from webhook_inbox order by 1, 2, 3, 4, 5, 6;
        pragma wal_checkpoint(truncate)",
    )?;
    // Flush now, so that the first deliveries do not pay for the unsynced fill.
    std::fs::File::open(path)?.sync_all()?;
    Ok(())
}

pub(crate) fn postgres(db: &BenchDatabase, keys: u64) {
    let now = sekali_model::clock::Clock::System.now_ms();
    let (digest, longer) = (
        "decode(md5(i::text) || md5((-i)::text), 'hex')",
        "'\\x00000000'::bytea",
    );
    db.sql(&format!(
        "set synchronous_commit = off;
        insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at,
            type_rank, payload_hash, fingerprint, signature_valid, received_at, processed_at, processing_status, attempts)
        select 'research', '', case i % 2 when 0 then 'evt_' || left(md5(i::text), 24) else 'evs_' || lpad(i::text, 20, '0') end,
            'research.document.updated', 'research_document', 'doc_' || lpad((i % 10000)::text, 6, '0'), -i,
            1756116930000000000, 0, {digest}, {longer} || {digest}, 1, {now}, {now}, 'processed', 1
        from generate_series(1, {keys}) i;
        insert into webhook_positions (entity_id, entity_type, source, scope, source_version, seq)
            select entity_id, entity_type, source, scope, source_version, seq from webhook_inbox order by 1, 2, 3, 4, 5, 6"
    ));
    db.sql("vacuum analyze");
    db.checkpoint();
}

/// Fills a MariaDB inbox. The "random" ids are spread evenly over the key space but inserted in
/// order, because random inserts are slow once an index outgrows the server's memory.
pub(crate) fn mariadb(db: &BenchDatabase, keys: u64) {
    let now = sekali_model::clock::Clock::System.now_ms();
    let step = u64::MAX / (keys + 1);
    let digest = "unhex(concat(md5(seq), md5(concat('-', seq))))";
    // At this isolation level, `insert … select` does not lock the rows that it reads.
    db.sql(&format!(
        "set session transaction isolation level read committed;
        insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at,
            type_rank, payload_hash, fingerprint, signature_valid, received_at, processed_at, processing_status, attempts)
        select 'research', '', case seq % 2 when 0 then concat('evt_', lpad(lower(hex(seq * {step})), 16, '0'), left(md5(seq), 8))
                else concat('evs_', lpad(seq, 20, '0')) end,
            'research.document.updated', 'research_document', concat('doc_', lpad(seq % 10000, 6, '0')), -cast(seq as signed),
            1756116930000000000, 0, {digest}, concat('0000', {digest}), 1, {now}, {now}, 'processed', 1
        from seq_1_to_{keys};
        insert into webhook_positions (entity_id, entity_type, source, scope, source_version, seq)
            select entity_id, entity_type, source, scope, source_version, seq from webhook_inbox order by 1, 2, 3, 4, 5, 6;
        analyze table webhook_inbox, webhook_positions"
    ));
}
