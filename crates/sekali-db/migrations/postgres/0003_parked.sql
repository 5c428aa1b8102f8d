-- concurrently
create index concurrently if not exists webhook_inbox_parked on webhook_inbox (source, next_attempt_at, seq) where next_attempt_at is not null;
create index concurrently if not exists webhook_inbox_waits on webhook_inbox (next_attempt_at, seq) where next_attempt_at is not null;
update webhook_inbox set next_attempt_at = 253402300799000 where processing_status = 'dead_letter' and next_attempt_at is null;
drop index concurrently if exists webhook_inbox_due;
drop index concurrently if exists webhook_inbox_trouble;
