-- What the handlers of each application have done. The file for SQLite describes the columns.
-- A roll-back to 0.1.2 leaves the table, so the next upgrade finds it.
create table if not exists webhook_applications (
    destination  text collate "C" not null,
    source       text collate "C" not null,
    handlers     text   not null,
    updated_at   bigint not null,
    primary key (destination, source)
);

-- A role that may store events may record this, too.
do $$
declare receiver text;
begin
    for receiver in
        select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type = 'INSERT'
    loop
        execute 'grant select, insert, update on webhook_applications to ' || receiver;
    end loop;
end $$;
