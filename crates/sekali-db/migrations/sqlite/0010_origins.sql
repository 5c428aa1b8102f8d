-- Which events gave the columns their values. Null if the entity's last event gave them all.
alter table webhook_entities add column origins text;
