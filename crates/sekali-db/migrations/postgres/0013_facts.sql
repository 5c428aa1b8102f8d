-- concurrently
-- Facts that earlier versions hid in other columns. The file for SQLite describes them.
alter table webhook_inbox
    add column if not exists origin text collate "C",
    add column if not exists allowed_effects text collate "C",
    add column if not exists key_form text collate "C",
    add column if not exists overtaken_at bigint;
alter table webhook_outbox_attempts add column if not exists kind text collate "C";
-- A role that may finish an event may write overtaken_at, too. Only the last line of this block may end with a semicolon.
do $$ declare worker text; begin for worker in
    select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end from pg_attribute, aclexplode(attacl) acl
    where attrelid = 'webhook_inbox'::regclass and attname = 'processed_at' and acl.privilege_type = 'UPDATE'
loop execute 'grant update (overtaken_at) on webhook_inbox to ' || worker; end loop; end $$;
