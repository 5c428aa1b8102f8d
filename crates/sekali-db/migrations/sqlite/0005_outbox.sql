-- What is handed on: a message is written in the transaction that applies its event, and waits in a parcel for the relay. As
-- in the inbox, a row whose next_attempt_at is null stands in a parcel or is done.

create table webhook_outbox (
    seq                integer primary key autoincrement,
    -- Together with seq what the receiver knows the message by, also where a database was restored and counts anew.
    nonce              text    not null,
    destination        text    not null,
    inbox_seq          bigint  not null,
    effect             text    not null,
    -- Messages with the same number go one after the other.
    order_key          bigint,
    topic              text,
    -- null: the event's own body, as it was received.
    body               blob,
    bytes              bigint  not null,
    stale              bigint  not null default 0,
    created_at         bigint  not null,
    processed_at       bigint,
    processing_status  text    not null,
    status_reason      text,
    http_status        bigint,
    error_message      text,
    attempts           bigint  not null default 0,
    next_attempt_at    bigint,
    lease_until        bigint,
    lease_token        text
);

create index webhook_outbox_event on webhook_outbox (inbox_seq);
create index webhook_outbox_parked on webhook_outbox (destination, next_attempt_at, seq) where next_attempt_at is not null;
create index webhook_outbox_waits on webhook_outbox (next_attempt_at, seq) where next_attempt_at is not null;
create index webhook_outbox_order on webhook_outbox (order_key, seq) where order_key is not null;

create table webhook_outbox_parcels (
    id           integer primary key autoincrement,
    destination  text    not null,
    -- The numbers of its messages that are not done, with commas between them.
    seqs         text    not null,
    events       bigint  not null,
    bytes        bigint  not null,
    received_at  bigint  not null,
    lease_until  bigint,
    lease_token  text
);

create index webhook_outbox_parcels_line on webhook_outbox_parcels (destination, id);

-- Each try at sending a message.
create table webhook_outbox_attempts (
    id           integer primary key autoincrement,
    message_seq  bigint  not null,
    attempt      bigint  not null,
    started_at   bigint  not null,
    duration_us  bigint  not null,
    status       text    not null,
    reason       text,
    http_status  bigint,
    message      text
);

create index webhook_outbox_attempts_message on webhook_outbox_attempts (message_seq);

-- Destinations that an operator paused.
create table webhook_destinations (
    id         text    not null primary key,
    paused_at  bigint  not null,
    reason     text
);
