-- The evidence behind the verdict. The file for SQLite describes the columns.
create table webhook_nodes (
    id              text collate "C" not null primary key,
    seen_at         bigint not null,
    stopped_at      bigint,
    report          text   not null,
    reload_request  bigint not null default 0,
    probe           bytea
);

create table webhook_outages (
    kind      text collate "C" not null,
    subject   text collate "C" not null,
    first_at  bigint not null,
    node_id   text collate "C" not null,
    last_at   bigint not null,
    refused   bigint not null,
    cause     text,
    primary key (kind, subject, first_at, node_id)
);

create table webhook_fitted_effects (
    digest    text collate "C" not null,
    flawless  bigint not null,
    primary key (digest, flawless)
);

-- A role that may store events may report, too.
do $$
declare receiver text;
begin
    for receiver in
        select case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end from pg_class, aclexplode(relacl) acl
        where oid = 'webhook_inbox'::regclass and acl.privilege_type = 'INSERT'
    loop
        execute 'grant select, insert, update, delete on webhook_nodes, webhook_outages to ' || receiver;
        execute 'grant select, insert on webhook_fitted_effects to ' || receiver;
    end loop;
end $$;
