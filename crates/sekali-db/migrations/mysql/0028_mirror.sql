-- concurrently
-- What Sekali knows about each object of a mirror. The file for SQLite describes the columns.
create table if not exists webhook_mirror_rows (
    source           varbinary(255) not null,
    kind             varbinary(64) not null,
    scope            varbinary(255) not null,
    object_id        varbinary(255) not null,
    earliest         bigint  not null,
    latest           bigint  not null,
    digest           bigint,
    previous_digest  bigint,
    is_first         integer not null default 0,
    is_read          integer not null default 0,
    deleted          integer not null default 0,
    is_final         integer not null default 0,
    has_parts        integer not null default 0,
    missed           integer not null default 0,
    customer_id      varbinary(255),
    address_hash     bigint,
    due_at           bigint,
    problem          mediumtext,
    primary key (source, kind, scope, object_id),
    key webhook_mirror_rows_due (source, due_at),
    key webhook_mirror_rows_customer (customer_id),
    key webhook_mirror_rows_address (address_hash)
) engine = innodb default character set = utf8mb4;
