-- What replays and support need.

-- JSON: the names of the only effects to run, which an operator chose for a replay or a variant. Null runs all.
alter table webhook_inbox add column chosen_effects text;
-- JSON: the state to which a finished event returns if its replay fails. Null unless a replay has queued it.
alter table webhook_inbox add column state_before_replay text;

-- JSON: the names of the only effects to run. Null runs all.
alter table webhook_replays add column effects text;
-- Whether the operator has confirmed that effects which add, send or call a handler run a second time.
alter table webhook_replays add column may_repeat bigint not null default 1;
-- How many events matched at the start.
alter table webhook_replays add column total bigint not null default 0;
-- JSON: what became of the events. Null until the last of them has ended.
alter table webhook_replays add column outcome text;
update webhook_replays set total = replayed + passed_over;

-- Whether a viewer's token may read bodies and the values from them.
alter table webhook_tokens add column reads_bodies bigint not null default 0;

-- For a wrong secret: the first 8 bytes of the SHA-256 of each refused body that has not arrived since.
alter table webhook_outages add column owed_bodies blob;
-- The id of the last delivery that was compared with them.
alter table webhook_outages add column compared_to bigint;

-- The events whose bodies have an email address.
create table webhook_addresses (
    -- The start of the SHA-256 of the address in lower case.
    address_hash  bigint not null,
    seq           bigint not null,
    primary key (address_hash, seq)
) without rowid;
create index webhook_addresses_event on webhook_addresses (seq);

-- A dead letter that had been applied before is a failed replay. A redrive would book it again.
update webhook_inbox set processing_status = 'processed', status_reason = null, error_message = null, next_attempt_at = null
where next_attempt_at = 253402300799000 and processing_status = 'dead_letter' and exists (
    select 1 from webhook_attempts a
    where a.inbox_seq = webhook_inbox.seq and a.attempt > 0 and a.status = 'processed' and coalesce(a.reason, '') <> 'message_refused');
