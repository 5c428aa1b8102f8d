-- concurrently
-- What a message to an application's handlers carries. The file for SQLite describes the columns.
alter table webhook_outbox
    add column sort_key text character set ascii collate ascii_bin,
    add column replayed_at bigint,
    add column latest_only bigint;
