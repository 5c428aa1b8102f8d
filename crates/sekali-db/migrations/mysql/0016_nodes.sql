-- The evidence behind the verdict. The file for SQLite describes the columns.
create table if not exists webhook_nodes (
    id              varbinary(255) not null primary key,
    seen_at         bigint not null,
    stopped_at      bigint,
    report          mediumtext not null,
    reload_request  bigint not null default 0,
    probe           mediumblob
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_outages (
    kind      varbinary(255) not null,
    subject   varbinary(255) not null,
    first_at  bigint not null,
    node_id   varbinary(255) not null,
    last_at   bigint not null,
    refused   bigint not null,
    cause     mediumtext,
    primary key (kind, subject, first_at, node_id)
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_fitted_effects (
    digest    varbinary(255) not null,
    flawless  bigint not null,
    primary key (digest, flawless)
) engine = innodb default character set = utf8mb4;
