-- A role that does not own the tables. Roles belong to the whole server, so it may exist.
do $$ begin create role snapshot_receiver login; exception when duplicate_object then null; end $$;
grant usage on schema sekali to snapshot_receiver;
grant all on all tables in schema public, sekali to snapshot_receiver;
