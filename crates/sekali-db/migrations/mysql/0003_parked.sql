-- concurrently
alter table webhook_inbox add index webhook_inbox_parked (source, next_attempt_at, seq), algorithm = inplace, lock = none;
update webhook_inbox set next_attempt_at = 253402300799000 where processing_status = 'dead_letter' and next_attempt_at is null;
alter table webhook_inbox drop index webhook_inbox_status, algorithm = inplace, lock = none;
