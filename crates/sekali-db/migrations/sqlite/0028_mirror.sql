-- What Sekali knows about each object of a mirror. The object itself is in the mirror's table.
create table webhook_mirror_rows (
    source           text    not null,
    kind             text    not null,
    -- The connected account, or '' for the key's own.
    scope            text    not null,
    object_id        text    not null,
    -- Between which times the object was in its stored state, in nanoseconds UTC.
    earliest         bigint  not null,
    latest           bigint  not null,
    -- The hashes of that state and of the one before, which order events with the same time.
    digest           bigint,
    previous_digest  bigint,
    is_first         integer not null default 0,
    -- Whether the API has shown that state, and no event has come since.
    is_read          integer not null default 0,
    -- A deleted object keeps this row, so that a late event cannot bring it back.
    deleted          integer not null default 0,
    -- Whether reading the object again would be useless.
    is_final         integer not null default 0,
    has_parts        integer not null default 0,
    -- How many complete lists in a row did not have the object.
    missed           integer not null default 0,
    customer_id      text,
    -- The hash of a customer's email address.
    address_hash     bigint,
    -- When the object has to be read. While a read runs, this is the end of its lease.
    due_at           bigint,
    -- Why the object could not be read or written.
    problem          text,
    primary key (source, kind, scope, object_id)
) without rowid;
create index webhook_mirror_rows_due on webhook_mirror_rows (source, due_at) where due_at is not null;
create index webhook_mirror_rows_customer on webhook_mirror_rows (customer_id) where customer_id is not null;
create index webhook_mirror_rows_address on webhook_mirror_rows (address_hash) where address_hash is not null;
