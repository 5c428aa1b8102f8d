-- The example handlers' work. It has no unique index, so an event that is applied twice has two rows.
create table ledger (event_id varchar(255) not null);
