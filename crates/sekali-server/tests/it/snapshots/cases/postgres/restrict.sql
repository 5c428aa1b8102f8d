-- A role with the grants of an early release. Roles belong to the whole server, so it may exist.
do $$ begin create role snapshot_receiver login; exception when duplicate_object then null; end $$;
grant all on all tables in schema public to snapshot_receiver;
revoke all on webhook_origins, webhook_nodes, webhook_erasures, webhook_row_keys, webhook_applications, webhook_fields, webhook_import_marks
    from snapshot_receiver;
revoke update on webhook_inbox from snapshot_receiver;
