-- concurrently
-- The order of rows that are not one entity's own. The file for SQLite describes the columns.
create table if not exists webhook_origins (
    table_name text collate "C" not null,
    row_key    text collate "C" not null,
    origins    text,
    updated_at bigint not null,
    primary key (table_name, row_key)
) with (fillfactor = 70);
create table if not exists webhook_row_owners (
    table_name  text collate "C" not null,
    key_columns text collate "C" not null,
    owner       text,
    primary key (table_name, key_columns)
);
alter table webhook_entities add column if not exists shared_at bigint;
alter table webhook_payloads add column if not exists context text;
-- A role that may move an entity may order its rows, too. Only the last line of this block may end with a semicolon.
do $$ declare worker text; begin for worker in
    select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end
    from pg_class c join pg_attribute a on a.attrelid = c.oid, aclexplode(a.attacl || c.relacl) acl
    where c.oid = 'webhook_entities'::regclass and a.attname = 'origins' and acl.privilege_type = 'UPDATE'
loop execute 'grant select, insert, update on webhook_origins to ' || worker; execute
    'grant select, insert on webhook_row_owners to ' || worker; execute
    'grant update (shared_at) on webhook_entities to ' || worker; end loop; end $$;
