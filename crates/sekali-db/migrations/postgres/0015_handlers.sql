-- concurrently
-- What a message to an application's handlers carries. The file for SQLite describes the columns.
alter table webhook_outbox
    add column if not exists sort_key text collate "C",
    add column if not exists replayed_at bigint,
    add column if not exists latest_only bigint;
