-- concurrently
alter table webhook_deliveries drop index webhook_deliveries_event, add index webhook_deliveries_event (inbox_seq, received_at), algorithm = inplace, lock = none;
