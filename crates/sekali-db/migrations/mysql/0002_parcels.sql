-- Expands the schema by the queue: a parcel is what one admission stored for one source, on its straight way to a worker.
-- An inbox row whose next_attempt_at is null stands in a parcel or is done; any other one is parked: it waits by itself, or
-- for ever (the year 9999) in the dead letter. Nothing that a straight way changes in the inbox stands in an index.

create table if not exists webhook_parcels (
    id           bigint not null auto_increment primary key,
    source       varbinary(255) not null,
    -- The numbers of its events that are not done, with commas between them.
    seqs         text character set ascii collate ascii_bin not null,
    events       bigint not null,
    bytes        bigint not null,
    received_at  bigint not null,
    lease_until  bigint,
    lease_token  varbinary(64),
    key webhook_parcels_source (source, id)
) engine = innodb default character set = utf8mb4;
