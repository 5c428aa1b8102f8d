//! The invariants, as queries that find violations. Each is one statement, so it sees one snapshot.

/// Pairs of a violation's description and a query that must return no rows.
pub(super) const INVARIANTS: &[(&str, &str)] = &[
    (
        "an event has no payload",
        "select i.event_id from webhook_inbox i left join webhook_payloads p on p.seq = i.seq \
         where p.seq is null",
    ),
    (
        "an event was not accepted exactly once",
        "select i.event_id from webhook_inbox i left join webhook_deliveries d \
         on d.inbox_seq = i.seq and d.outcome = 'accepted' group by i.seq, i.event_id \
         having count(d.id) <> 1",
    ),
    (
        "an event was applied more than once",
        "select i.event_id from webhook_inbox i \
         join webhook_attempts a on a.inbox_seq = i.seq and a.status = 'processed' \
         group by i.seq, i.event_id having count(*) > 1",
    ),
    (
        "the user's table was written more than once for an event",
        "select event from writes group by event having count(*) > 1",
    ),
    (
        "an event is processed without the attempt that did it, or the other way round",
        "select i.event_id from webhook_inbox i left join webhook_attempts a \
         on a.inbox_seq = i.seq and a.status = 'processed' \
         group by i.seq, i.event_id, i.processing_status \
         having (i.processing_status = 'processed' and count(a.id) = 0) \
         or (i.processing_status <> 'processed' and count(a.id) > 0)",
    ),
    (
        "a finished event is still due or leased, or a leased one has no token",
        "select event_id from webhook_inbox \
         where (processing_status in ('processed', 'ignored_out_of_order') and \
         (next_attempt_at is not null or lease_until is not null or processed_at is null)) \
         or (processing_status = 'dead_letter' and \
         (next_attempt_at is null or next_attempt_at <> 253402300799000 \
         or lease_until is not null or processed_at is null)) \
         or (processing_status = 'processing' \
         and (lease_holder is null or lease_until is null or next_attempt_at is null)) \
         or (processing_status = 'failed' \
         and (next_attempt_at is null or lease_until is not null)) \
         or (processing_status = 'received' and lease_until is not null)",
    ),
    (
        "a waiting event is neither scheduled nor in exactly one chunk",
        "select i.event_id from webhook_inbox i left join webhook_parcels p \
         on concat(',', p.seqs, ',') like concat('%,', i.seq, ',%') \
         where i.processing_status = 'received' and i.next_attempt_at is null \
         group by i.seq, i.event_id having count(p.id) <> 1",
    ),
    (
        "a chunk has a wrong count or half a lease",
        "select id from webhook_parcels \
         where events <= 0 or events <> length(seqs) - length(replace(seqs, ',', '')) + 1 \
         or (lease_holder is null) <> (lease_until is null)",
    ),
    (
        "the user's row does not match its entity's last event",
        "select d.entity from docs d left join webhook_entities e on e.entity_id = d.entity \
         where e.last_event_id is null or e.last_event_id <> d.event or e.deleted <> 0",
    ),
    (
        "a live entity has no row",
        "select e.entity_id from webhook_entities e left join docs d on d.entity = e.entity_id \
         where e.last_event_id is not null and e.deleted = 0 and d.entity is null",
    ),
    (
        "an entity is older than an event that was applied to it",
        "select i.event_id from webhook_inbox i \
         join webhook_entities e on e.entity_id = i.entity_id \
         where i.processing_status = 'processed' \
         and (e.version is null or e.version < i.source_version)",
    ),
    (
        "an event was ignored as too old but is newer than its entity",
        "select i.event_id from webhook_inbox i \
         join webhook_entities e on e.entity_id = i.entity_id \
         where i.processing_status = 'ignored_out_of_order' and e.version < i.source_version",
    ),
    (
        "an entity's last event was not applied",
        "select e.entity_id from webhook_entities e \
         left join webhook_inbox i on i.event_id = e.last_event_id \
         where e.last_event_id is not null \
         and (i.seq is null or i.processing_status <> 'processed')",
    ),
    (
        "two attempts at an event have the same number",
        "select inbox_seq from webhook_attempts where attempt > 0 group by inbox_seq, attempt \
         having count(*) > 1",
    ),
    (
        "an attempt's number exceeds its event's count",
        "select i.event_id from webhook_inbox i join webhook_attempts a on a.inbox_seq = i.seq \
         where a.attempt > i.attempts",
    ),
    (
        "a variant was answered but not stored",
        "select d.inbox_seq from webhook_deliveries d \
         left join webhook_variants v on v.inbox_seq = d.inbox_seq \
         where d.outcome = 'rejected_inconsistent_duplicate' and v.id is null",
    ),
    (
        "a finished event has no position row",
        "select i.event_id from webhook_inbox i left join webhook_positions p on p.seq = i.seq \
         where i.processing_status in ('processed', 'ignored_out_of_order') and p.seq is null",
    ),
];
