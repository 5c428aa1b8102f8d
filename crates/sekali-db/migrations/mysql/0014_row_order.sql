-- concurrently
-- The order of rows that are not one entity's own. The file for SQLite describes the columns.
create table if not exists webhook_origins (
    table_name varbinary(255) not null,
    row_key    varbinary(255) not null,
    origins    longtext,
    updated_at bigint not null,
    primary key (table_name, row_key)
) engine = innodb default character set = utf8mb4;
create table if not exists webhook_row_owners (
    table_name  varbinary(255) not null,
    key_columns varbinary(255) not null,
    owner       longtext,
    primary key (table_name, key_columns)
) engine = innodb default character set = utf8mb4;
alter table webhook_entities add column shared_at bigint;
alter table webhook_payloads add column context mediumtext;
