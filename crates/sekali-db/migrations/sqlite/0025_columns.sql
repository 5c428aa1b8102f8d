-- A column for each fact that was kept in a field with another purpose. `upgrade/facts.rs` fills them.

-- A node of an earlier version names this column whenever it stores or claims work. So if one was
-- missed, it fails, and its senders retry.
alter table webhook_inbox rename column lease_token to lease_holder;
alter table webhook_parcels rename column lease_token to lease_holder;
alter table webhook_outbox rename column lease_token to lease_holder;
alter table webhook_outbox_parcels rename column lease_token to lease_holder;
alter table webhook_reconciliations rename column lease_token to lease_holder;

-- The source for whose first import the message has been held. It stays when the hold ends.
alter table webhook_outbox add column held_for text;

create table webhook_first_imports (
    source    text   not null primary key,
    -- An import counts if it begins at this time or later.
    due_at    bigint not null,
    -- When the import began that has completed the mirror.
    began_at  bigint
);

-- What nodes have witnessed about a source. Each kind is JSON.
create table webhook_incidents (
    source         text   not null primary key,
    updated_at     bigint not null,
    fills          text,
    strays         text,
    disagreements  text,
    wrong_units    text
);

-- JSON: the numbers of the object's events that ran nothing, and of those that it had already.
alter table webhook_unhandled add column ignored_seqs text;
alter table webhook_unhandled add column known_seqs text;
-- Whether the handler that the shop had before Sekali may have booked the lost events.
alter table webhook_unhandled add column may_be_booked bigint not null default 0;

alter table webhook_missing add column event_type text;
-- Whether no webhook of that type had arrived by the event's time.
alter table webhook_missing add column is_new_type bigint not null default 0;
-- How far back the provider's log went at the last comparison.
alter table webhook_reconciliations add column log_start_at bigint;

-- The names under which each source's effects store the order of rows. A load compares them with its file.
create table webhook_ordered_names (
    source      text   not null,
    table_name  text   not null,
    -- `key`, `statements`, `list` or `column`.
    kind        text   not null,
    name        text   not null,
    -- Whether it has replaced another name, whose order it lacks.
    is_lost     bigint not null,
    primary key (source, table_name, kind, name)
);

delete from webhook_nodes where id = 'older';
delete from webhook_cursors where name = 'older nodes';
