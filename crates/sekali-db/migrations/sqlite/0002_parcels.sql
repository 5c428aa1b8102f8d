-- The queue: a parcel is what one admission stored for one source, on its straight way to a worker. An inbox row whose
-- next_attempt_at is null stands in a parcel or is done; any other one is parked: it waits by itself, or for ever (the
-- year 9999) in the dead letter. Nothing that a straight way changes in the inbox stands in an index.

create table webhook_parcels (
    id           integer primary key autoincrement,
    source       text    not null,
    -- The numbers of its events that are not done, with commas between them.
    seqs         text    not null,
    events       bigint  not null,
    bytes        bigint  not null,
    received_at  bigint  not null,
    lease_until  bigint,
    lease_token  text
);

create index webhook_parcels_source on webhook_parcels (source, id);
