-- Expands the schema by the queue: a parcel is what one admission stored for one source, on its straight way to a worker.
-- An inbox row whose next_attempt_at is null stands in a parcel or is done; any other one is parked: it waits by itself, or
-- for ever (the year 9999) in the dead letter. Nothing that a straight way changes in the inbox stands in an index.

create table webhook_parcels (
    id           bigint generated always as identity primary key,
    source       text collate "C" not null,
    -- The numbers of its events that are not done, with commas between them.
    seqs         text   not null,
    events       bigint not null,
    bytes        bigint not null,
    received_at  bigint not null,
    lease_until  bigint,
    lease_token  text collate "C"
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000,
        autovacuum_analyze_scale_factor = 0.5);

create index webhook_parcels_source on webhook_parcels (source, id);

-- Room for the one change of a row on its own page.
alter table webhook_inbox set (fillfactor = 50);

-- Nodes of the former version, which may run beside, leave it empty.
create function webhook_inbox_never() returns trigger language plpgsql as $$
begin
    new.next_attempt_at := 253402300799000;
    return new;
end;
$$;

create trigger webhook_inbox_never before insert or update on webhook_inbox
    for each row when (new.processing_status = 'dead_letter' and new.next_attempt_at is null)
    execute function webhook_inbox_never();
