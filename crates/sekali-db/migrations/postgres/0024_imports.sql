-- The state of imports. The file for SQLite describes the columns.
alter table webhook_reconciliations add column if not exists findings text;

create table if not exists webhook_import_marks (
    run      text collate "C" not null,
    subject  bigint not null,
    object   bigint not null,
    effect   bigint not null,
    merit    bigint not null,
    primary key (run, subject, object, effect)
);

create table if not exists webhook_unhandled (
    source       text collate "C" not null,
    scope        text collate "C" not null,
    entity_type  text collate "C" not null,
    entity_id    text collate "C" not null,
    after_seq    bigint not null,
    awaited      text   not null,
    found_at     bigint not null,
    dismissed    bigint not null default 0,
    primary key (source, scope, entity_type, entity_id)
);

-- A role has the same rights here as on the missing events.
do $$
declare given record;
begin
    for given in
        select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end as grantee, acl.privilege_type
        from pg_class, aclexplode(relacl) acl where oid = 'webhook_missing'::regclass
    loop
        execute 'grant ' || given.privilege_type || ' on webhook_import_marks, webhook_unhandled to ' || given.grantee;
    end loop;
end $$;
