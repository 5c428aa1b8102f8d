-- Deliveries and attempts to send, summed up by minute and by hour.
create table webhook_traffic (
    series    text not null,
    -- A source or a destination.
    subject   text not null,
    span_ms   integer not null,
    start_at  integer not null,
    count     integer not null,
    first_at  integer not null,
    last_at   integer not null,
    primary key (series, subject, span_ms, start_at)
);

-- How far each table has been summed up.
create table webhook_cursors (
    name     text not null primary key,
    last_id  integer not null
);

-- Which mapped fields each type of event has had.
create table webhook_fields (
    source      text not null,
    event_type  text not null,
    -- A JSON object with the state of each configured path.
    states      text not null,
    -- How many of them raise an alert.
    vanished    integer not null,
    primary key (source, event_type)
);
