-- Where a run that reached its limit continues, as JSON. Commands and the schedule each have their own.
alter table webhook_reconciliations add column manual_rest text;
alter table webhook_reconciliations add column scheduled_rest text;
-- When the newest of the source's pruned events was received. An event that is listed before then may have been applied.
alter table webhook_reconciliations add column pruned_until integer;
