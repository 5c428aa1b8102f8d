-- The shop's own tables. They are yours: add columns, indexes and triggers as you like.
-- MySQL and MariaDB each run one of the comments at the end of a table. It makes keys case-sensitive.
create table if not exists orders (
    id      varchar(64) primary key,
    sku     varchar(64) not null,
    status  varchar(32) not null default 'PENDING'
) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;

create table if not exists inventory (
    sku    varchar(64) primary key,
    stock  bigint      not null
) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;
