-- A column for each fact. The file for SQLite describes them.
alter table webhook_inbox rename column lease_token to lease_holder;
alter table webhook_parcels rename column lease_token to lease_holder;
alter table webhook_outbox rename column lease_token to lease_holder;
alter table webhook_outbox_parcels rename column lease_token to lease_holder;
alter table webhook_reconciliations rename column lease_token to lease_holder;

alter table webhook_outbox add column held_for text collate "C";

create table webhook_first_imports (
    source    text collate "C" not null primary key,
    due_at    bigint not null,
    began_at  bigint
);

create table webhook_incidents (
    source         text collate "C" not null primary key,
    updated_at     bigint not null,
    fills          text,
    strays         text,
    disagreements  text,
    wrong_units    text
);

alter table webhook_unhandled add column ignored_seqs text, add column known_seqs text,
    add column may_be_booked bigint not null default 0;
alter table webhook_missing add column event_type text collate "C", add column is_new_type bigint not null default 0;
alter table webhook_reconciliations add column log_start_at bigint;

create table webhook_ordered_names (
    source      text collate "C" not null,
    table_name  text collate "C" not null,
    kind        text collate "C" not null,
    name        text collate "C" not null,
    is_lost     bigint not null,
    primary key (source, table_name, kind, name)
);

delete from webhook_nodes where id = 'older';
delete from webhook_cursors where name = 'older nodes';

-- Most events arrive alone, and their one update needs room for only one row. An operator's own value stays.
do $$
declare half_empty regclass;
begin
    for half_empty in select oid from pg_class
        where oid in ('webhook_inbox'::regclass, 'webhook_outbox'::regclass) and 'fillfactor=50' = any(reloptions)
    loop
        execute format('alter table %s set (fillfactor = 95)', half_empty);
    end loop;
end $$;

-- A role that may store events needs no new grant.
do $$
declare receiver regrole;
begin
    for receiver in select acl.grantee from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type = 'INSERT' and acl.grantee <> 0
    loop
        execute format('grant select, insert, update on webhook_first_imports, webhook_incidents to %s', receiver);
        execute format('grant select, insert, update, delete on webhook_ordered_names to %s', receiver);
        execute format('grant update (held_for) on webhook_outbox to %s', receiver);
    end loop;
end $$;
