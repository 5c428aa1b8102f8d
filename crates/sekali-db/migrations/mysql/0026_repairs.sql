-- concurrently
-- What replays and support need. The file for SQLite describes the columns.
alter table webhook_inbox add column chosen_effects longtext, add column state_before_replay longtext;

alter table webhook_replays add column effects longtext, add column may_repeat bigint not null default 1,
    add column total bigint not null default 0, add column outcome longtext;
update webhook_replays set total = replayed + passed_over;

alter table webhook_tokens add column reads_bodies bigint not null default 0;

alter table webhook_outages add column owed_bodies longblob, add column compared_to bigint;

create table if not exists webhook_addresses (
    address_hash  bigint not null,
    seq           bigint not null,
    primary key (address_hash, seq),
    key webhook_addresses_event (seq)
) engine = innodb default character set = utf8mb4;

update webhook_inbox set processing_status = 'processed', status_reason = null, error_message = null, next_attempt_at = null
where next_attempt_at = 253402300799000 and processing_status = 'dead_letter' and exists (
    select 1 from webhook_attempts a
    where a.inbox_seq = webhook_inbox.seq and a.attempt > 0 and a.status = 'processed' and coalesce(a.reason, '') <> 'message_refused');
