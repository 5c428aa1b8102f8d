-- What support and erasure need: message ids that survive a restore, the keys of rows, and the marks of erased entities.

-- The id that is derived from the message's event. If it is null, the id is made of `seq` and `nonce`.
alter table webhook_outbox add column message_id text;
create index webhook_outbox_id on webhook_outbox (message_id) where message_id is not null;

-- The events that name a row by a key that is not their entity's id.
create table webhook_row_keys (
    -- The start of the SHA-256 of one value of the key.
    key_hash  bigint not null,
    seq       bigint not null,
    primary key (key_hash, seq)
) without rowid;
create index webhook_row_keys_event on webhook_row_keys (seq);

-- One row, which the first erasure writes.
create table webhook_erasure_key (
    id      bigint not null primary key,
    secret  blob   not null
);

-- Each erased entity or tenant.
create table webhook_erasures (
    -- The keyed hash of its id.
    digest     text not null primary key,
    -- Events up to this time and version are erased on arrival. Both are null if only the id is hidden.
    erased_at  bigint,
    version    bigint
) without rowid;
