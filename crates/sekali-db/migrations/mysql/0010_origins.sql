-- concurrently
alter table webhook_entities add column origins mediumtext;
