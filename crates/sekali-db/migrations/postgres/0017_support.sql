-- concurrently
-- What support and erasure need. The file for SQLite describes the columns.
alter table webhook_outbox add column if not exists message_id text collate "C";
create index concurrently if not exists webhook_outbox_id on webhook_outbox (message_id) where message_id is not null;
create table if not exists webhook_row_keys (
    key_hash  bigint not null,
    seq       bigint not null,
    primary key (key_hash, seq)
);
create index if not exists webhook_row_keys_event on webhook_row_keys (seq);
create table if not exists webhook_erasure_key (
    id      bigint not null primary key,
    secret  bytea  not null
);
create table if not exists webhook_erasures (
    digest     text collate "C" not null primary key,
    erased_at  bigint,
    version    bigint
);
-- Roles that may store or delete events may use the new tables, too. Only the last line of this block may end with a semicolon.
do $$ declare who text; what text; begin for who, what in
    select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end, acl.privilege_type
    from pg_class, aclexplode(relacl) acl where oid = 'webhook_inbox'::regclass and acl.privilege_type in ('INSERT', 'DELETE')
loop execute 'grant select on webhook_erasure_key, webhook_erasures to ' || who; execute
    'grant select, ' || what || ' on webhook_row_keys to ' || who; end loop; end $$;
