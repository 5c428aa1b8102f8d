-- The state of each source's comparison with its provider's log.
create table if not exists webhook_reconciliations (
    source         varbinary(255) not null primary key,
    -- Sources with the same API host share their pauses.
    api_host       varbinary(255) not null,
    paused_until   bigint not null default 0,
    lease_token    varbinary(255),
    lease_until    bigint not null default 0,
    compared_at    bigint,
    -- The next three belong to the schedule.
    scheduled_at   bigint not null default 0,
    checked_until  bigint,
    problem        mediumtext
) engine = innodb default character set = utf8mb4;

-- Events that a provider listed and the inbox lacked. A row no longer counts once its event is in the inbox.
create table if not exists webhook_missing (
    source     varbinary(255) not null,
    scope      varbinary(255) not null,
    event_id   varbinary(255) not null,
    listed_at  bigint not null,
    primary key (source, scope, event_id)
) engine = innodb default character set = utf8mb4;
