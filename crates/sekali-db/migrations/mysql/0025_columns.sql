-- concurrently
-- A column for each fact. The file for SQLite describes them.
alter table webhook_inbox rename column lease_token to lease_holder;
alter table webhook_parcels rename column lease_token to lease_holder;
alter table webhook_outbox rename column lease_token to lease_holder;
alter table webhook_outbox_parcels rename column lease_token to lease_holder;
alter table webhook_reconciliations rename column lease_token to lease_holder;

alter table webhook_outbox add column held_for varbinary(255);

create table if not exists webhook_first_imports (
    source    varbinary(255) not null primary key,
    due_at    bigint not null,
    began_at  bigint
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_incidents (
    source         varbinary(255) not null primary key,
    updated_at     bigint not null,
    fills          longtext,
    strays         longtext,
    disagreements  longtext,
    wrong_units    longtext
) engine = innodb default character set = utf8mb4;

alter table webhook_unhandled add column ignored_seqs longtext, add column known_seqs longtext,
    add column may_be_booked bigint not null default 0;
alter table webhook_missing add column event_type varbinary(255), add column is_new_type bigint not null default 0;
alter table webhook_reconciliations add column log_start_at bigint;

create table if not exists webhook_ordered_names (
    source      varbinary(255) not null,
    table_name  varbinary(255) not null,
    kind        varbinary(255) not null,
    name        varbinary(1024) not null,
    is_lost     bigint not null,
    primary key (source, table_name, kind, name)
) engine = innodb default character set = utf8mb4;

delete from webhook_nodes where id = 'older';
delete from webhook_cursors where name = 'older nodes';
