-- Who may look at the receiver and change it, and what they changed. Tokens and sessions are known by their hashes alone.

create table if not exists webhook_tokens (
    id           varbinary(64) not null primary key,
    name         varchar(255) not null,
    role         varchar(32) character set ascii collate ascii_bin not null,
    secret_hash  varbinary(64) not null,
    created_at   bigint  not null,
    -- null: it is good until it is revoked.
    ends_at      bigint,
    unique key webhook_tokens_secret (secret_hash)
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_sessions (
    secret_hash  varbinary(64) not null primary key,
    token_id     varbinary(64) not null,
    ends_at      bigint  not null
) engine = innodb default character set = utf8mb4;

-- Written in the transaction of the change itself.
create table if not exists webhook_audit (
    id       bigint not null auto_increment primary key,
    at_ms    bigint  not null,
    who      varchar(255) not null,
    role     varchar(32) character set ascii collate ascii_bin not null,
    action   varchar(64) character set ascii collate ascii_bin not null,
    subject  text    not null,
    why      text
) engine = innodb default character set = utf8mb4;
