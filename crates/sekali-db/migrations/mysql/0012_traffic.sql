-- Deliveries and attempts to send, summed up by minute and by hour.
create table if not exists webhook_traffic (
    series    varbinary(255) not null,
    -- A source or a destination.
    subject   varbinary(255) not null,
    span_ms   bigint not null,
    start_at  bigint not null,
    count     bigint not null,
    first_at  bigint not null,
    last_at   bigint not null,
    primary key (series, subject, span_ms, start_at)
) engine = innodb default character set = utf8mb4;

-- How far each table has been summed up.
create table if not exists webhook_cursors (
    name     varbinary(255) not null primary key,
    last_id  bigint not null
) engine = innodb default character set = utf8mb4;

-- Which mapped fields each type of event has had.
create table if not exists webhook_fields (
    source      varbinary(255) not null,
    event_type  varbinary(255) not null,
    -- A JSON object with the state of each configured path.
    states      longtext not null,
    -- How many of them raise an alert.
    vanished    bigint not null,
    primary key (source, event_type)
) engine = innodb default character set = utf8mb4;
