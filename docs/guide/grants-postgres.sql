-- Roles for PostgreSQL. Run this as the database's owner, with CREATEROLE, after every `sekali migrate`.
-- docs/run/database-roles.md explains each role. New roles have no password yet.

do $$
begin
    if to_regrole('sekali_receiver') is null then create role sekali_receiver login; end if;
    if to_regrole('sekali_keeper') is null then create role sekali_keeper login; end if;
    if to_regrole('sekali_reader') is null then create role sekali_reader login; end if;
end;
$$;

-- Only the owner may create objects here. Before PostgreSQL 15, every role could.
revoke create on schema public from public;
grant usage on schema public to sekali_receiver, sekali_keeper, sekali_reader;

begin;

-- Finds Sekali's tables: on the search path, or else where `store.schema` put them. If the database has several sets of them,
-- choose one: PGOPTIONS='-c search_path=SCHEMA,public' psql …
do $$
declare
    visible regnamespace := (select relnamespace from pg_class where oid = to_regclass('webhook_schema'));
    placed regnamespace[] := array(select connamespace from pg_constraint where conname = 'placed_by_store_schema');
    home regnamespace := coalesce(visible, placed[1]);
begin
    if home is null then
        raise 'Sekali''s tables were not found; run `sekali migrate` first, or put their schema on the search path';
    elsif visible is null and cardinality(placed) > 1 then
        raise 'the schemas % all have Sekali''s tables; put one of them on the search path', placed;
    elsif home <> any(placed) then
        raise warning 'granting on the tables in %; for another set, put its schema first on the search path', home;
    end if;
    perform set_config('search_path', concat_ws(', ', home, nullif(current_setting('search_path'), '')), true);
    execute format('grant usage on schema %s to sekali_receiver, sekali_keeper, sekali_reader', home);
end;
$$;

-- The receiver stores and applies events. It cannot change or delete received content.
grant select on webhook_schema to sekali_receiver;
grant select, insert on webhook_inbox, webhook_payloads, webhook_deliveries, webhook_rejections, webhook_variants,
    webhook_entities, webhook_positions, webhook_attempts to sekali_receiver;
-- The queue: finished work is deleted.
grant select, insert, update, delete on webhook_parcels, webhook_outbox_parcels to sekali_receiver;
-- Outgoing messages: their state can change, but not their content.
grant select, insert on webhook_outbox, webhook_outbox_attempts to sekali_receiver;
grant update (processing_status, status_reason, http_status, error_message, attempts, next_attempt_at, processed_at,
              lease_until, lease_holder, stale, held_for, handler_response) on webhook_outbox to sekali_receiver;
grant select, insert, update, delete on webhook_destinations to sekali_receiver;
-- Only for destinations with kind = "pull", whose attempts are recorded before they finish:
-- grant update (duration_us, status, reason, http_status, message) on webhook_outbox_attempts to sekali_receiver;
-- The history behind charts and the verdict.
grant select, insert, update, delete on webhook_traffic, webhook_cursors, webhook_fields to sekali_receiver;
-- Reconciling, imports and what they have found.
grant select, insert, update, delete on webhook_reconciliations, webhook_missing, webhook_import_marks, webhook_unhandled,
    webhook_customer_reads, webhook_mirror_rows to sekali_receiver;
-- Replays: progress can change, but not the filter, author or reason.
grant select, insert, update (status, next_seq, due_at, replayed, passed_over, ended_at, outcome) on webhook_replays to sekali_receiver;
-- Access to the console, and the append-only audit log.
grant select, insert, delete on webhook_tokens, webhook_sessions, webhook_requests to sekali_receiver;
grant select, insert on webhook_audit to sekali_receiver;
-- These two hold a bounded number of rows for each source.
grant select, insert, delete on webhook_handshakes, webhook_rejected_requests to sekali_receiver;
-- Events: their state can change, but not their key, position or content.
grant update (processing_status, status_reason, error_message, attempts, next_attempt_at, processed_at, lease_until,
              lease_holder, replay_key, bypass_equal, http_status, response, overtaken_at, status_detail, status_detail_at,
              chosen_effects, state_before_replay) on webhook_inbox to sekali_receiver;
grant update (seen, last_at, decision) on webhook_variants to sekali_receiver;
grant update (version, occurred_at, type_rank, last_event_id, deleted, reset_at, state, origins, shared_at, updated_at)
    on webhook_entities to sekali_receiver;
-- The order of your rows.
grant select, insert, update on webhook_origins to sekali_receiver;
grant select, insert, update, delete on webhook_ordered_names to sekali_receiver;
grant select, insert on webhook_row_owners to sekali_receiver;
grant select, insert on webhook_row_keys, webhook_addresses to sekali_receiver;
-- The evidence behind the verdict.
grant select, insert, update, delete on webhook_nodes, webhook_outages, webhook_fitted_effects to sekali_receiver;
grant select, insert, update on webhook_applications, webhook_first_imports, webhook_incidents to sekali_receiver;
-- Late events of erased entities keep no body.
grant select on webhook_erasure_key, webhook_erasures to sekali_receiver;
grant update (count) on webhook_rejections to sekali_receiver;
-- Only to redrive an unusable event that then gets another id, entity or time. The database's owner can do that without them:
-- grant update (scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at, type_rank) on webhook_inbox to sekali_receiver;
-- grant delete on webhook_positions to sekali_receiver;
-- Only for sources with mode = "sync", whose deliveries are answered after their rows are written:
-- grant update (outcome, reason, http_status) on webhook_deliveries to sekali_receiver;
-- Add the grants that effects need on your own tables:
-- grant select, insert, update, delete on orders to sekali_receiver;

-- The keeper prunes and erases.
grant insert on webhook_audit to sekali_keeper;
grant select on webhook_schema, webhook_entities, webhook_outbox_parcels to sekali_keeper;
grant select, delete on webhook_inbox, webhook_payloads, webhook_deliveries, webhook_rejections, webhook_variants,
    webhook_positions, webhook_handshakes, webhook_rejected_requests to sekali_keeper;
grant select, insert, delete, update (message) on webhook_attempts to sekali_keeper;
grant select, delete on webhook_outbox, webhook_outbox_attempts to sekali_keeper;
grant update (message) on webhook_outbox_attempts to sekali_keeper;
grant update (body, topic, error_message, processing_status, status_reason, next_attempt_at, handler_response) on webhook_outbox to sekali_keeper;
grant update (processing_status, status_reason, response, error_message, next_attempt_at, lease_until, lease_holder,
              state_before_replay) on webhook_inbox to sekali_keeper;
grant update (headers, body) on webhook_variants to sekali_keeper;
grant select, delete on webhook_row_keys, webhook_addresses, webhook_missing, webhook_unhandled, webhook_customer_reads,
    webhook_mirror_rows to sekali_keeper;
-- Pruning records how far it got, so that reconciling does not take pruned events for lost ones.
grant select, insert, update (pruned_until) on webhook_reconciliations to sekali_keeper;
-- Erasing an entity replaces its id everywhere.
grant select, insert on webhook_erasure_key to sekali_keeper;
grant select, insert, update on webhook_erasures to sekali_keeper;
grant insert, update, delete on webhook_entities to sekali_keeper;
grant select on webhook_parcels to sekali_keeper;
grant update (event_id, entity_id, customer_id, source_url, content_hash, producer, delivered_at) on webhook_inbox to sekali_keeper;
grant update (entity_id) on webhook_positions to sekali_keeper;
grant update (decisions) on webhook_attempts to sekali_keeper;
grant update (sort_key) on webhook_outbox to sekali_keeper;
grant select, update (origins) on webhook_origins to sekali_keeper;
grant select, update (subject, why) on webhook_audit to sekali_keeper;
grant select, update (reason, filter, payload_filter) on webhook_replays to sekali_keeper;

-- The receiver writes the tables of mirrors, and the keeper erases from them.
do $$
declare mirror record;
begin
    for mirror in select oid::regclass as name, relrowsecurity from pg_class
        where obj_description(oid, 'pg_class') = 'A mirror. Only Sekali writes this table.' and pg_table_is_visible(oid)
    loop
        execute format('grant select, insert, update, delete on %s to sekali_receiver', mirror.name);
        execute format('grant select, delete on %s to sekali_keeper', mirror.name);
        if mirror.relrowsecurity then
            execute format('drop policy if exists sekali_mirror on %s', mirror.name);
            execute format('create policy sekali_mirror on %s to sekali_receiver, sekali_keeper using (true)', mirror.name);
        end if;
    end loop;
end;
$$;

-- The reader sees no bodies.
grant select on sekali_events, sekali_deliveries to sekali_reader;

commit;
