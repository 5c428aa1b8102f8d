-- What the handlers of each application have done. Nodes merge what they have seen into these rows.
create table webhook_applications (
    -- The destination's id, or `forward`.
    destination  text   not null,
    -- The source of a forward. Empty for a destination.
    source       text   not null,
    -- JSON: its handlers, and when each last matched and ran for a type.
    handlers     text   not null,
    updated_at   bigint not null,
    primary key (destination, source)
);
