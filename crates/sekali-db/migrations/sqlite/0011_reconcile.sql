-- The state of each source's comparison with its provider's log.
create table webhook_reconciliations (
    source         text not null primary key,
    -- Sources with the same API host share their pauses.
    api_host       text not null,
    paused_until   integer not null default 0,
    lease_token    text,
    lease_until    integer not null default 0,
    compared_at    integer,
    -- The next three belong to the schedule.
    scheduled_at   integer not null default 0,
    checked_until  integer,
    problem        text
);

-- Events that a provider listed and the inbox lacked. A row no longer counts once its event is in the inbox.
create table webhook_missing (
    source     text not null,
    scope      text not null,
    event_id   text not null,
    listed_at  integer not null,
    primary key (source, scope, event_id)
);
