-- concurrently
-- What fetch_customers needs. The file for SQLite describes the columns.
create table if not exists webhook_customer_reads (
    id           bigint not null primary key,
    source       varbinary(255) not null,
    scope        varbinary(255) not null,
    customer_id  varbinary(255),
    linked_id    varbinary(255),
    inbox_seq    bigint,
    expected     mediumtext,
    asked_at     bigint not null,
    due_at       bigint,
    stale_reads  bigint not null default 0,
    problem      mediumtext,
    key webhook_customer_reads_due (source, due_at),
    key webhook_customer_reads_customer (customer_id),
    key webhook_customer_reads_event (inbox_seq)
) engine = innodb default character set = utf8mb4;

alter table webhook_reconciliations add column reads_paid_until bigint not null default 0,
    add column last_read_position bigint not null default 0;

alter table webhook_outbox add column handler_response mediumtext;
