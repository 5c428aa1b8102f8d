-- concurrently
alter table webhook_entities add column if not exists origins text;
-- A role that may move an entity may write the new column, too. No line of this block may end with a semicolon but the last.
do $$ declare mover text; begin for mover in
    select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end from pg_attribute, aclexplode(attacl) acl
    where attrelid = 'webhook_entities'::regclass and attname = 'last_event_id' and acl.privilege_type = 'UPDATE'
loop execute 'grant update (origins) on webhook_entities to ' || mover; end loop; end $$;
