-- concurrently
-- A code that tells apart the cases of one status_reason. The file for SQLite describes the columns.
alter table webhook_inbox
    add column if not exists status_detail text collate "C",
    add column if not exists status_detail_at bigint;
-- A role that may finish an event may write them, too. Only the last line of this block may end with a semicolon.
do $$ declare worker text; begin for worker in
    select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end from pg_attribute, aclexplode(attacl) acl
    where attrelid = 'webhook_inbox'::regclass and attname = 'processed_at' and acl.privilege_type = 'UPDATE'
loop execute 'grant update (status_detail, status_detail_at) on webhook_inbox to ' || worker; end loop; end $$;
