-- The state of each source's comparison with its provider's log.
create table webhook_reconciliations (
    source         text collate "C" not null primary key,
    -- Sources with the same API host share their pauses.
    api_host       text collate "C" not null,
    paused_until   bigint not null default 0,
    lease_token    text collate "C",
    lease_until    bigint not null default 0,
    compared_at    bigint,
    -- The next three belong to the schedule.
    scheduled_at   bigint not null default 0,
    checked_until  bigint,
    problem        text
);

-- Events that a provider listed and the inbox lacked. A row no longer counts once its event is in the inbox.
create table webhook_missing (
    source     text collate "C" not null,
    scope      text collate "C" not null,
    event_id   text collate "C" not null,
    listed_at  bigint not null,
    primary key (source, scope, event_id)
);
