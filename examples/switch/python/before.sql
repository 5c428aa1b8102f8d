-- The columns of dj-stripe's table that matter for an import.
create table djstripe_event (
    djstripe_id integer primary key,
    id varchar(255) not null unique,
    type varchar(250) not null,
    idempotency_key text not null default '' -- of the API request that caused the event
);
