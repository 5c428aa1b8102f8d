-- Ages are whole hours and a half, so that they read the same however long the test takes.
create temp view fixed as select 1767225600000 as long_ago, NOW - 12600000 as hours_ago, NOW + 3600000 as later, 253402300799000 as never;
create temp view twenty as with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < 20) select n from numbers;
update webhook_inbox set received_at = (select long_ago from fixed);
delete from webhook_deliveries;

-- store_unavailable, certificate_expiring, config_not_loaded and deliveries_lost
insert into webhook_nodes (id, seen_at, report) select 'a', later, json_object('name', 'web-1', 'receives', json('true'), 'started_at', long_ago,
    'certificate_expires_at', long_ago,
    'config', json('{"is_comparable": true, "lag": {"state": "failed", "error": "sekali.toml:3: a mistake"}}'),
    'store_failure', json_object('since', long_ago, 'refused', 3, 'cause', 'the disk is full'),
    'clock_offsets', json_object('late-clock', json_object('seconds', 400, 'at', long_ago))) from fixed;
-- secrets_query_failed, no_tenants, and the notes about tenants
insert into webhook_nodes (id, seen_at, report) select 'b', later, json_object('name', 'web-2', 'config', json('{"path": "/dev/fd/63"}'),
    'tenants', json_object(
        'shops', json_object('read_at', long_ago, 'failure', 'ran longer than 5 s', 'tenants', 30, 'rows_without_tenant', 1,
            'unusable_count', 2, 'unusable', json('[{"tenant": "7", "cause": "the secret is null or empty"}]'),
            'refused_count', 1, 'refused', json_array(json_object('tenant', '9', 'reason', 'signature_wrong', 'at', long_ago))),
        'closed-shops', json_object('read_at', long_ago, 'tenants', 0))) from fixed;
insert into webhook_outages (kind, subject, first_at, node_id, last_at, refused, cause) select 'deliveries_lost', 'silent', long_ago, 'a', long_ago + 5000, 2, null from fixed;
insert into webhook_outages (kind, subject, first_at, node_id, last_at, refused, cause) select 'no_server', '', hours_ago - 60000, 'a', hours_ago, 0, null from fixed;

-- wrong_signatures and deliveries_rejected
insert into webhook_deliveries (received_at, source, outcome, reason, http_status, signature_valid, duration_us)
    select hours_ago, 'forged', 'rejected_signature', 'signature_wrong', 401, 0, 0 from fixed
    union all select hours_ago, 'late-clock', 'rejected_timestamp', 'timestamp_expired', 400, 1, 0 from fixed, twenty;

-- source_silent
insert into webhook_traffic select 'new', 'silent', 3600000, (hours_ago - 3000000) / 3600000 * 3600000, 100, hours_ago - 3000000, hours_ago from fixed;

create temp table events (source, event_id, event_type, status, reason, detail, error, attempts, next_attempt_at);
insert into events
    -- stalled, for each cause, and event_backlog
    select 'broken', 'e', 'a', 'received', null, null, 'stalled: disk I/O error', 0, long_ago from fixed
    union all select 'locked', 'e', 'a', 'received', 'effect_failed', 'waiting_for_lock', 'stalled: session 7 holds orders', 0, later from fixed
    union all select 'unfit', 'e', 'a', 'received', 'effect_failed', null, 'stalled: upsert orders no longer fits its table', 0, later from fixed
    union all select 'unfetched', 'e', 'a', 'received', 'effect_failed', 'waiting_for_provider', 'stalled: the object cannot be fetched: it answers 401', 0, later from fixed
    union all select 'waiting', 'e', 'a', 'received', 'waiting_for_row', null, null, 0, later from fixed
    -- event_failing
    union all select 'raising', 'e', 'a', 'failed', 'effect_failed', null, 'division by zero', 3, later from fixed
    union all select 'forwarding', 'e', 'a', 'failed', 'forward_failed', null, 'the application answered 404', 3, later from fixed
    -- event_dead_letter, and the two problems that hide it
    union all select 'unconfirmed', 'e', 'notice', 'dead_letter', 'field_invalid', 'not_confirmed', 'the API does not know it', 3, never from fixed
    union all select 'dead', 'e', 'a', 'dead_letter', 'constraint', null, 'a check failed', 1, never from fixed
    union all select 'midtrans', 'e', 'a', 'dead_letter', 'constraint', 'signature_contradicted', null, 0, never from fixed
    union all select 'thin', 'e', 'a', 'dead_letter', 'constraint', 'full_event', null, 0, never from fixed
    -- events_ignored, as a problem and as a note
    union all select 'typo', n, 'order.craeted', 'ignored_unmatched', null, null, null, 1, null from twenty
    union all select 'idle', n, 'ping', 'ignored_unmatched', null, null, null, 1, null from twenty
    -- wrong_environment for live events, and transition_ignored
    union all select 'orders', 'live', 'order.created', 'ignored_unmatched', 'no_effect', 'live_ignored', null, 1, null
    union all select 'orders', 'refund', 'order.created', 'ignored_transition', 'transition_timed_out', null, null, 1, null
    union all select 'orders', 'payment', 'order.created', 'processed', null, 'closed_by_other', null, 1, null
    -- no_tenants
    union all select 'closed-shops', 'e', 'a', 'processed', null, null, null, 1, null
    -- events_mismatched, and the event of the other rows
    union all select 'orders', 'empty', 'order.created', 'processed', null, 'no_columns', null, 1, null
    union all select 'orders', 'shifted', 'order.created', 'processed', null, null, null, 1, null;
insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint, received_at,
        processed_at, processing_status, status_reason, status_detail, status_detail_at, error_message, attempts, next_attempt_at)
    select source, '', event_id, event_type, '', '', 0, x'00', x'00', hours_ago, hours_ago, status, reason, detail, hours_ago, error, attempts, next_attempt_at
    from events, fixed;
update webhook_inbox set scope = '7' where source = 'closed-shops';
create temp view shifted as select seq from webhook_inbox where event_id = 'shifted';

-- inconsistent_duplicate, times_shifted, field_missing and field_changed
insert into webhook_variants (inbox_seq, event_id, payload_hash, seen, first_at, last_at, headers) select seq, 'shifted', x'01', 1, long_ago, long_ago, '' from shifted, fixed;
insert into webhook_fields (source, event_type, states, vanished, account) select 'orders', '', '{}', 0, json_object('shifted', json_array(seq)) from shifted;
insert into webhook_fields (source, event_type, states, vanished, shapes, reshaped) values ('orders', 'order.created',
    '{"/note": {"vanished": {"since": 1767225600000}}, "/plan": {"present": 20}}', 1,
    '{"/plan": {"differs": {"change": {"from": "plain", "to": "object", "since": 1767225600000}, "events": 5}}}', 1);

-- destination_unavailable, message_failing, message_dead_letter and message_backlog
create temp table messages (destination, status, reason, http_status, error, attempts, next_attempt_at);
insert into messages
    select 'down', 'failed', 'destination_unavailable', null, 'connection failed: Connection refused', 5, later from fixed
    union all select 'failing', 'failed', 'handler_failed', 200, 'send_mail failed: KeyError', 3, later from fixed
    union all select 'failing', 'dead_letter', 'message_refused', 200, 'check rejected the event: no such plan', 1, never from fixed
    union all select 'slow', 'received', null, null, null, 0, later from fixed
    union all select 'removed', 'received', null, null, null, 0, later from fixed;
insert into webhook_outbox (nonce, destination, inbox_seq, effect, bytes, created_at, processing_status, status_reason, http_status, error_message, attempts, next_attempt_at)
    select '', destination, seq, 'message', 0, hours_ago, status, reason, http_status, error, attempts, next_attempt_at from messages, shifted, fixed;
insert into webhook_outbox_attempts (message_seq, attempt, started_at, duration_us, status, reason, message)
    select seq, 5, hours_ago, 0, 'failed', status_reason, error_message from webhook_outbox, fixed where destination = 'down';

-- handler_missing, handler_writes_beside and handler_source_unknown
insert into webhook_applications values ('app', '', '{
    "named_sources": {"at": 1767225700000, "ids": ["orders", "renamed"]},
    "sources": {"orders": {
        "beside": {"careless_handler": 1767225600000},
        "types": {"order.created": {"checked_at": 1767225700000, "has_matched": true, "handlers": {
            "lost_handler": {"matched_at": 1767225600000, "ran_at": 1767225600000}}}}}}}', 0);

-- events_missing, type_not_received, reconcile_failed, rows_differ, import_failed, endpoint_wrong and payment_unhandled
delete from webhook_reconciliations;
insert into webhook_reconciliations (source, api_host, compared_at, problem, findings) values
    ('stripe', '', 1767225600000, 'the key has expired', null),
    ('stripe/import', '', null, null, '{"at": 1767225600000, "causes": {"orders: missing": 2}, "failure": "the API answers 500"}'),
    ('stripe/endpoint', '', null, null, '{"at": 1767225600000, "causes": {"it is disabled": 1}}');
update webhook_reconciliations set log_start_at = 1767000000000 where source = 'stripe';
insert into webhook_missing values ('stripe', '', 'evt_expired', 1764547200000, null, 0), ('stripe', '', 'evt_lost', 1767225600000, null, 0),
    ('stripe', '', 'evt_first_refund', 1767225600000, 'charge.refunded', 1);
insert into webhook_customer_reads (id, source, scope, customer_id, asked_at, problem)
    values (1, 'billing', '', 'cus_1', 1767225600000, 'the provider''s API does not show what the event invoice.paid has reported');
insert into webhook_unhandled values ('stripe', '', 'invoice', 'in_1', 0, '[{"types": ["invoice.paid"], "digest": 0}]', 1767225600000, 0, null, null, 0);

-- webhooks_not_arriving, nodes_disagree and wrong_units
insert into webhook_incidents (source, updated_at, fills, disagreements, wrong_units) values ('stripe', 0,
    '{"runs": 2, "events": 20, "oldest_at": 1767225600000}',
    '[{"setting": {"destination": "app"}, "since": 1767225600000, "until": 1767229200000, "events_since": 1767225000000,
        "sides": [["shop:8000 (path #1a2b3c)", "web-1:8686"], ["staging:8000 (path #1a2b3c)", "staging-1:8686"]]}]',
    '[{"table": "orders", "column": "total", "effect": "orders", "since": 1767225600000, "began_at": 1767225600000, "is_corrected": false,
        "message": "/data/object/total is in minor units such as cents, so orders.total (decimal(10,2)) gets 1999 for 19.99; add minor_units with the path of the currency"}]');
