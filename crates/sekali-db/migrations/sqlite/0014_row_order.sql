-- The order of rows that are not one entity's own.

-- One entry for each such row, and for each parent's list of rows.
create table webhook_origins (
    table_name text    not null,
    -- A digest of the row's key, or of the list's parent.
    row_key    text    not null,
    -- JSON. Null until an event has written the row.
    origins    text,
    updated_at bigint  not null,
    primary key (table_name, row_key)
) without rowid;

-- Which entities own the rows of a table. The first event that writes the table decides, and the entry never changes.
create table webhook_row_owners (
    table_name  text not null,
    -- A digest of the names of the key's columns.
    key_columns text not null,
    -- JSON. Null if the key names no entity.
    owner       text,
    primary key (table_name, key_columns)
) without rowid;

-- When an entity's own rows got entries in webhook_origins.
alter table webhook_entities add column shared_at bigint;

-- JSON: the values that effects read from unlisted headers, or from beside a batch element.
alter table webhook_payloads add column context text;
