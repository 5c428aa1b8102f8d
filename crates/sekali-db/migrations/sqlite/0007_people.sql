-- Who may look at the receiver and change it, and what they changed. Tokens and sessions are known by their hashes alone.

create table webhook_tokens (
    id           text    not null primary key,
    name         text    not null,
    role         text    not null,
    secret_hash  blob    not null,
    created_at   bigint  not null,
    -- null: it is good until it is revoked.
    ends_at      bigint
);

create unique index webhook_tokens_secret on webhook_tokens (secret_hash);

create table webhook_sessions (
    secret_hash  blob    not null primary key,
    token_id     text    not null,
    ends_at      bigint  not null
);

-- Written in the transaction of the change itself.
create table webhook_audit (
    id       integer primary key autoincrement,
    at_ms    bigint  not null,
    who      text    not null,
    role     text    not null,
    action   text    not null,
    subject  text    not null,
    why      text
);
