-- concurrently
-- Compressed bodies. The file for SQLite describes the columns.
alter table webhook_payloads
    add column if not exists encoding text collate "C",
    add column if not exists raw_bytes bigint;
-- The default method, pglz, takes longer than all other work on an event. This changes no stored row.
-- PostgreSQL 13 and builds without lz4 keep pglz. Only the last line of this block may end with a semicolon.
do $$ begin execute
    'alter table webhook_payloads alter column body set compression lz4, alter column headers set compression lz4'; exception
    when syntax_error or feature_not_supported then null; end $$;
