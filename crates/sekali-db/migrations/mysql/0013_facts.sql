-- concurrently
-- Facts that earlier versions hid in other columns. The file for SQLite describes them.
-- Without an algorithm, the server adds the columns instantly. `algorithm = inplace` would rebuild the table.
alter table webhook_inbox
    add column origin varchar(32) character set ascii collate ascii_bin,
    add column allowed_effects varchar(32) character set ascii collate ascii_bin,
    add column key_form varchar(32) character set ascii collate ascii_bin,
    add column overtaken_at bigint;
alter table webhook_outbox_attempts add column kind varchar(32) character set ascii collate ascii_bin;
