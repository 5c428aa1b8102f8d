-- concurrently
-- A code that tells apart the cases of one status_reason. The file for SQLite describes the columns.
alter table webhook_inbox
    add column status_detail varchar(64) character set ascii collate ascii_bin,
    add column status_detail_at bigint;
