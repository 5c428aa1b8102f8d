-- concurrently
-- The state of imports. The file for SQLite describes the columns.
alter table webhook_reconciliations add column findings longtext;

create table if not exists webhook_import_marks (
    run      varbinary(255) not null,
    subject  bigint not null,
    object   bigint not null,
    effect   bigint not null,
    merit    bigint not null,
    primary key (run, subject, object, effect)
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_unhandled (
    source       varbinary(255) not null,
    scope        varbinary(255) not null,
    entity_type  varbinary(255) not null,
    entity_id    varbinary(255) not null,
    after_seq    bigint not null,
    awaited      text   not null,
    found_at     bigint not null,
    dismissed    bigint not null default 0,
    primary key (source, scope, entity_type, entity_id)
) engine = innodb default character set = utf8mb4;
