-- concurrently
alter table webhook_variants add index webhook_variants_open (decision, id), algorithm = inplace, lock = none;
