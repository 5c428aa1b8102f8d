-- Facts that earlier versions hid in other columns. Null is the usual value, and is also what those versions leave.

-- 'reconciled' or 'imported', if the event did not come as a webhook.
alter table webhook_inbox add column origin text;
-- 'rows', if only the effects that the order protects may run.
alter table webhook_inbox add column allowed_effects text;
-- 'scoped' or 'percent', if a forwarded event's Idempotency-Key is not its plain id.
alter table webhook_inbox add column key_form text;
-- When the event became a dead letter because a later one overtook it. It counts only while it equals processed_at.
alter table webhook_inbox add column overtaken_at bigint;
-- 'retry_note', if the row is an operator's note and not an attempt to send.
alter table webhook_outbox_attempts add column kind text;
