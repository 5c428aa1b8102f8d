-- The times of the real events become fixed, and the other lists get a row each.
update webhook_inbox set received_at = 1767225600000 + seq * 1000, processed_at = 1767225600000 + seq * 1000;
update webhook_deliveries set received_at = 1767225600000 + id * 1000, duration_us = 1000, remote_address = '192.0.2.1';
update webhook_attempts set started_at = 1767225600000 + inbox_seq * 1000, duration_us = 1000;
update webhook_entities set updated_at = 1767225600000;
insert into webhook_deliveries (received_at, source, outcome, reason, http_status, signature_valid, remote_address, duration_us)
    values (1767225609000, 'orders', 'rejected_signature', 'signature_wrong', 401, 0, '192.0.2.2', 1000);
insert into webhook_outbox (nonce, destination, inbox_seq, effect, bytes, created_at, processed_at, processing_status, status_reason, error_message, attempts, next_attempt_at)
    values ('', 'log', 1, 'message', 0, 1767225600000, 1767225601000, 'dead_letter', 'message_refused', 'the file is read-only', 1, 253402300799000);
insert into webhook_handshakes (source, at_ms, kind, outcome) values ('orders', 1767225600000, 'challenge', 'answered');
insert into webhook_tokens values ('t1', 'ops', 'operator', x'00', 1767225600000, null, 0);
insert into webhook_replays values ('r1', 'ops', 'a new column', '{}', null, null, 0, 100, 'done', 4, 3, 3, 0, 1767225600000, 1767225600000, 1767225601000, null, 1, 3, null);
