create index webhook_deliveries_one on webhook_deliveries (inbox_seq, received_at) where inbox_seq is not null;
drop index webhook_deliveries_event;
