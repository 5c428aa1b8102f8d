-- concurrently
create index concurrently if not exists webhook_deliveries_one on webhook_deliveries (inbox_seq, received_at);
drop index concurrently if exists webhook_deliveries_event;
create index concurrently if not exists webhook_inbox_open on webhook_inbox (next_attempt_at, seq) where next_attempt_at is not null and seq > 0;
drop index concurrently if exists webhook_inbox_waits;
create index concurrently if not exists webhook_parcels_id on webhook_parcels using hash (id);
create unique index concurrently if not exists webhook_parcels_new on webhook_parcels (source, id);
alter table webhook_parcels drop constraint if exists webhook_parcels_pkey, add constraint webhook_parcels_pkey primary key using index webhook_parcels_new;
drop index concurrently if exists webhook_parcels_source;
