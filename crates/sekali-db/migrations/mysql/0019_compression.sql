-- concurrently
-- Compressed bodies. The file for SQLite describes the columns.
alter table webhook_payloads
    add column encoding varchar(32) character set ascii collate ascii_bin,
    add column raw_bytes bigint;
