-- Expands the schema by what is handed on: a message is written in the transaction that applies its event, and waits in a
-- parcel for the relay. As in the inbox, a row whose next_attempt_at is null stands in a parcel or is done.

create table if not exists webhook_outbox (
    seq                bigint not null auto_increment primary key,
    -- Together with seq what the receiver knows the message by, also where a database was restored and counts anew.
    nonce              varbinary(64) not null,
    destination        varbinary(255) not null,
    inbox_seq          bigint not null,
    effect             text not null,
    -- Messages with the same number go one after the other.
    order_key          bigint,
    topic              text,
    -- null: the event's own body, as it was received.
    body               longblob,
    bytes              bigint not null,
    stale              bigint not null default 0,
    created_at         bigint not null,
    processed_at       bigint,
    processing_status  varchar(32) character set ascii collate ascii_bin not null,
    status_reason      varchar(64) character set ascii collate ascii_bin,
    http_status        bigint,
    error_message      text,
    attempts           bigint not null default 0,
    next_attempt_at    bigint,
    lease_until        bigint,
    lease_token        varbinary(64),
    key webhook_outbox_event (inbox_seq),
    key webhook_outbox_parked (destination, next_attempt_at, seq),
    key webhook_outbox_waits (next_attempt_at, seq),
    key webhook_outbox_order (order_key, seq)
) engine = innodb default character set = utf8mb4;

create table if not exists webhook_outbox_parcels (
    id           bigint not null auto_increment primary key,
    destination  varbinary(255) not null,
    -- The numbers of its messages that are not done, with commas between them.
    seqs         text character set ascii collate ascii_bin not null,
    events       bigint not null,
    bytes        bigint not null,
    received_at  bigint not null,
    lease_until  bigint,
    lease_token  varbinary(64),
    key webhook_outbox_parcels_line (destination, id)
) engine = innodb default character set = utf8mb4;

-- Each try at sending a message.
create table if not exists webhook_outbox_attempts (
    id           bigint not null auto_increment primary key,
    message_seq  bigint not null,
    attempt      bigint not null,
    started_at   bigint not null,
    duration_us  bigint not null,
    status       varchar(32) character set ascii collate ascii_bin not null,
    reason       varchar(64) character set ascii collate ascii_bin,
    http_status  bigint,
    message      text,
    key webhook_outbox_attempts_message (message_seq)
) engine = innodb default character set = utf8mb4;

-- Destinations that an operator paused.
create table if not exists webhook_destinations (
    id         varbinary(255) not null primary key,
    paused_at  bigint not null,
    reason     text
) engine = innodb default character set = utf8mb4;
