-- What Sekali knows about each object of a mirror. The file for SQLite describes the columns.
create table webhook_mirror_rows (
    source           text    not null,
    kind             text    not null,
    scope            text    not null,
    object_id        text    not null,
    earliest         bigint  not null,
    latest           bigint  not null,
    digest           bigint,
    previous_digest  bigint,
    is_first         integer not null default 0,
    is_read          integer not null default 0,
    deleted          integer not null default 0,
    is_final         integer not null default 0,
    has_parts        integer not null default 0,
    missed           integer not null default 0,
    customer_id      text,
    address_hash     bigint,
    due_at           bigint,
    problem          text,
    primary key (source, kind, scope, object_id)
);
create index webhook_mirror_rows_due on webhook_mirror_rows (source, due_at) where due_at is not null;
create index webhook_mirror_rows_customer on webhook_mirror_rows (customer_id) where customer_id is not null;
create index webhook_mirror_rows_address on webhook_mirror_rows (address_hash) where address_hash is not null;

-- A role that may store or delete events needs no new grant.
do $$
declare grantee regrole; privilege text;
begin
    for grantee, privilege in select acl.grantee, acl.privilege_type from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type in ('INSERT', 'DELETE') and acl.grantee <> 0
    loop
        execute format('grant select, delete on webhook_mirror_rows to %s', grantee);
        if privilege = 'INSERT' then
            execute format('grant insert, update on webhook_mirror_rows to %s', grantee);
        end if;
    end loop;
end $$;
