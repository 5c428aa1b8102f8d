-- The evidence behind the verdict.

-- Each `serve` process. It renews `seen_at` every ten seconds.
create table webhook_nodes (
    id              text   not null primary key,
    seen_at         bigint not null,
    stopped_at      bigint,
    -- JSON: its version, its configuration and its failures to store.
    report          text   not null,
    -- `sekali reload` raises this number. The report says which number the node has answered.
    reload_request  bigint not null default 0,
    -- Random bytes, while the node tests whether the disk has room again.
    probe           blob
);

-- Times in which deliveries could not be received.
create table webhook_outages (
    kind      text   not null,
    -- The source, if the outage is about one.
    subject   text   not null,
    first_at  bigint not null,
    node_id   text   not null,
    last_at   bigint not null,
    -- How many deliveries were answered 503.
    refused   bigint not null,
    cause     text,
    primary key (kind, subject, first_at, node_id)
);

-- The effects that have fitted their tables. `serve` starts even if one of them no longer does.
create table webhook_fitted_effects (
    -- A digest of the effect's tables, columns and statements.
    digest    text   not null,
    -- 1, if no warning predicted failures.
    flawless  bigint not null,
    primary key (digest, flawless)
);
