-- What replays and support need. The file for SQLite describes the columns.
alter table webhook_inbox add column chosen_effects text, add column state_before_replay text;

alter table webhook_replays add column effects text, add column may_repeat bigint not null default 1,
    add column total bigint not null default 0, add column outcome text;
update webhook_replays set total = replayed + passed_over;

alter table webhook_tokens add column reads_bodies bigint not null default 0;

alter table webhook_outages add column owed_bodies bytea, add column compared_to bigint;

create table webhook_addresses (
    address_hash  bigint not null,
    seq           bigint not null,
    primary key (address_hash, seq)
);
create index webhook_addresses_event on webhook_addresses (seq);

update webhook_inbox set processing_status = 'processed', status_reason = null, error_message = null, next_attempt_at = null
where next_attempt_at = 253402300799000 and processing_status = 'dead_letter' and exists (
    select 1 from webhook_attempts a
    where a.inbox_seq = webhook_inbox.seq and a.attempt > 0 and a.status = 'processed' and coalesce(a.reason, '') <> 'message_refused');

-- A role that may store or delete events needs no new grant.
do $$
declare grantee regrole; privilege text;
begin
    for grantee, privilege in select acl.grantee, acl.privilege_type from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type in ('INSERT', 'DELETE') and acl.grantee <> 0
    loop
        execute format('grant select, %s on webhook_addresses to %s', privilege, grantee);
        execute format('grant update (state_before_replay) on webhook_inbox to %s', grantee);
        if privilege = 'INSERT' then
            execute format('grant update (chosen_effects) on webhook_inbox to %s', grantee);
            execute format('grant update (outcome) on webhook_replays to %s', grantee);
        end if;
    end loop;
end $$;
