-- concurrently
-- What a comparison with a provider's log remembers. The file for SQLite describes the columns.
alter table webhook_reconciliations
    add column if not exists manual_rest text,
    add column if not exists scheduled_rest text,
    add column if not exists pruned_until bigint;
