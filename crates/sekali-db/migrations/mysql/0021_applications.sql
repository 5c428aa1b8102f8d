-- What the handlers of each application have done. The file for SQLite describes the columns.
create table if not exists webhook_applications (
    destination  varbinary(255) not null,
    source       varbinary(255) not null,
    handlers     longtext not null,
    updated_at   bigint not null,
    primary key (destination, source)
) engine = innodb default character set = utf8mb4;
