-- A code that tells apart the cases of one status_reason.
alter table webhook_inbox add column status_detail text;
-- The code counts only while this equals processed_at, or next_attempt_at if the event is pending. Earlier versions
-- change an event's state without clearing the code.
alter table webhook_inbox add column status_detail_at bigint;
