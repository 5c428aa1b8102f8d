-- concurrently
-- What a comparison with a provider's log remembers. The file for SQLite describes the columns.
alter table webhook_reconciliations
    add column manual_rest text,
    add column scheduled_rest text,
    add column pruned_until bigint;
