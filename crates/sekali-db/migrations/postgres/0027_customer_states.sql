-- What fetch_customers needs. The file for SQLite describes the columns.
create table webhook_customer_reads (
    id           bigint not null primary key,
    source       text not null,
    scope        text not null,
    customer_id  text,
    linked_id    text,
    inbox_seq    bigint,
    expected     text,
    asked_at     bigint not null,
    due_at       bigint,
    stale_reads  bigint not null default 0,
    problem      text
);
create index webhook_customer_reads_due on webhook_customer_reads (source, due_at);
create index webhook_customer_reads_customer on webhook_customer_reads (customer_id);
create index webhook_customer_reads_event on webhook_customer_reads (inbox_seq);

alter table webhook_reconciliations add column reads_paid_until bigint not null default 0,
    add column last_read_position bigint not null default 0;

alter table webhook_outbox add column handler_response text;

-- A role that may store or delete events needs no new grant.
do $$
declare grantee regrole; privilege text;
begin
    for grantee, privilege in select acl.grantee, acl.privilege_type from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type in ('INSERT', 'DELETE') and acl.grantee <> 0
    loop
        execute format('grant select, delete on webhook_customer_reads to %s', grantee);
        execute format('grant update (handler_response) on webhook_outbox to %s', grantee);
        if privilege = 'INSERT' then
            execute format('grant insert, update on webhook_customer_reads to %s', grantee);
        end if;
    end loop;
end $$;
