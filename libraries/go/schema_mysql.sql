-- The library's tables on MySQL and MariaDB.
create table if not exists sekali_receipts (
    id varchar(64) primary key,
    token varchar(32) not null,
    created_at bigint not null,
    outcome longtext not null,
    index sekali_receipts_age (created_at)
) engine = InnoDB;

create table if not exists sekali_positions (
    id varchar(64) primary key,
    token varchar(32) not null,
    entity varchar(64) not null,
    entity_order text not null,
    time_order text not null
) engine = InnoDB;
