-- The library's tables on PostgreSQL and SQLite.
create table if not exists sekali_receipts (
    id varchar(64) primary key,
    token varchar(32) not null,
    created_at bigint not null,
    outcome text not null
);
create index if not exists sekali_receipts_age on sekali_receipts (created_at);

create table if not exists sekali_positions (
    id varchar(64) primary key,
    token varchar(32) not null,
    entity varchar(64) not null,
    entity_order text not null,
    time_order text not null
);
