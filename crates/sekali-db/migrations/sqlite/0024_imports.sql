-- JSON: what the last comparison found. Imports and the endpoint's check have rows of their own here, such as `stripe/import`.
alter table webhook_reconciliations add column findings text;

-- What a running import has seen, as digests. It deletes its rows when it ends.
create table webhook_import_marks (
    run      text   not null,
    -- An object's id, or a row of the user's that shows the object.
    subject  bigint not null,
    -- The place of that object in the run.
    object   bigint not null,
    -- The index of the effect that writes the row, -1 for a listed id, and less for one that is read again.
    effect   bigint not null,
    -- How good and how recent the object's state is.
    merit    bigint not null,
    primary key (run, subject, object, effect)
) without rowid;

-- Objects that are paid at the provider, although no event has said so.
create table webhook_unhandled (
    source       text   not null,
    scope        text   not null,
    entity_type  text   not null,
    entity_id    text   not null,
    -- The row no longer counts once the entity has an event of a payment after this one.
    after_seq    bigint not null,
    -- JSON: the types of such events.
    awaited      text   not null,
    found_at     bigint not null,
    dismissed    bigint not null default 0,
    primary key (source, scope, entity_type, entity_id)
);
