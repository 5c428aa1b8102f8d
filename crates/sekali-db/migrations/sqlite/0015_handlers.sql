-- What a message to an application's handlers carries. All three are null for other destinations.

-- The event's place in the order of its entity.
alter table webhook_outbox add column sort_key text;
-- The time of the forced replay that made the message. It becomes part of the application's receipt.
alter table webhook_outbox add column replayed_at bigint;
-- 1, if the event is sent again because a tie was revised.
alter table webhook_outbox add column latest_only bigint;
