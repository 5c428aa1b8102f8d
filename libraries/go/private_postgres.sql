-- Run this after schema.sql on PostgreSQL.
-- A platform such as Supabase grants each new table to the roles of its public API.
do $$ declare command text; begin for command in
    select distinct 'revoke all on ' || table_name || ' from ' || grantee from information_schema.table_privileges
    where table_schema = current_schema() and table_name in ('sekali_receipts', 'sekali_positions')
        and grantee in ('PUBLIC', 'anon', 'authenticated')
loop execute command; end loop; end $$;
