-- Deliveries and attempts to send, summed up by minute and by hour.
create table webhook_traffic (
    series    text collate "C" not null,
    -- A source or a destination.
    subject   text collate "C" not null,
    span_ms   bigint not null,
    start_at  bigint not null,
    count     bigint not null,
    first_at  bigint not null,
    last_at   bigint not null,
    primary key (series, subject, span_ms, start_at)
);

-- How far each table has been summed up.
create table webhook_cursors (
    name     text collate "C" not null primary key,
    last_id  bigint not null
);

-- Which mapped fields each type of event has had.
create table webhook_fields (
    source      text collate "C" not null,
    event_type  text collate "C" not null,
    -- A JSON object with the state of each configured path.
    states      text not null,
    -- How many of them raise an alert.
    vanished    bigint not null,
    primary key (source, event_type)
);
