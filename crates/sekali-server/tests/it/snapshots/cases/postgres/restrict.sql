-- A role that does not own the tables. Roles belong to the whole server, so it may exist.
do $$ begin create role snapshot_receiver login; exception when duplicate_object then null; end $$;
grant all on all tables in schema public to snapshot_receiver;
