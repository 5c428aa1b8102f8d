-- concurrently
-- What support and erasure need. The file for SQLite describes the columns.
alter table webhook_outbox add column message_id varbinary(255);
alter table webhook_outbox add index webhook_outbox_id (message_id), algorithm = inplace, lock = none;
create table if not exists webhook_row_keys (
    key_hash  bigint not null,
    seq       bigint not null,
    primary key (key_hash, seq),
    key webhook_row_keys_event (seq)
) engine = innodb default character set = utf8mb4;
create table if not exists webhook_erasure_key (
    id      bigint not null primary key,
    secret  varbinary(255) not null
) engine = innodb default character set = utf8mb4;
create table if not exists webhook_erasures (
    digest     varbinary(255) not null primary key,
    erased_at  bigint,
    version    bigint
) engine = innodb default character set = utf8mb4;
