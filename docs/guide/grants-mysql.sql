-- Users for MySQL and MariaDB. Run this as an administrator in the receiver database after every `sekali migrate`.
-- docs/run/database-roles.md explains each user. Restrict the hosts as far as you can.
-- New users are locked until you run `alter user … identified by … account unlock`.

create user if not exists sekali_receiver@'%' account lock;
create user if not exists sekali_keeper@'%' account lock;
create user if not exists sekali_reader@'%' account lock;

-- The receiver stores and applies events. It cannot change or delete received content.
grant select on webhook_schema to sekali_receiver@'%';
grant select, insert on webhook_payloads to sekali_receiver@'%';
grant select, insert on webhook_deliveries to sekali_receiver@'%';
-- Only to redrive an unusable event that then gets another id, entity or time. The database's owner can do that without them:
-- grant update (scope, event_id, event_type, entity_type, entity_id, source_version, occurred_at, type_rank) on webhook_inbox to sekali_receiver@'%';
-- grant delete on webhook_positions to sekali_receiver@'%';
-- Only for sources with mode = "sync", whose deliveries are answered after their rows are written:
-- grant update (outcome, reason, http_status) on webhook_deliveries to sekali_receiver@'%';
grant select, insert on webhook_attempts to sekali_receiver@'%';
grant select, insert, update (seen, last_at, decision) on webhook_variants to sekali_receiver@'%';
-- An insert that skips existing rows needs the update privilege on all columns.
grant select, insert, update on webhook_inbox to sekali_receiver@'%';
grant select, insert, update on webhook_entities to sekali_receiver@'%';
grant select, insert, update on webhook_origins to sekali_receiver@'%';
grant select, insert, update, delete on webhook_ordered_names to sekali_receiver@'%';
grant select, insert, update on webhook_row_owners to sekali_receiver@'%';
grant select, insert, update on webhook_positions to sekali_receiver@'%';
grant select, insert, update on webhook_rejections to sekali_receiver@'%';
grant select, insert, update on webhook_row_keys to sekali_receiver@'%';
grant select, insert, update on webhook_addresses to sekali_receiver@'%';
-- The evidence behind the verdict.
grant select, insert, update, delete on webhook_nodes to sekali_receiver@'%';
grant select, insert, update, delete on webhook_outages to sekali_receiver@'%';
grant select, insert, update, delete on webhook_fitted_effects to sekali_receiver@'%';
grant select, insert, update on webhook_applications to sekali_receiver@'%';
grant select, insert, update on webhook_first_imports to sekali_receiver@'%';
grant select, insert, update on webhook_incidents to sekali_receiver@'%';
-- Late events of erased entities keep no body.
grant select on webhook_erasure_key to sekali_receiver@'%';
grant select on webhook_erasures to sekali_receiver@'%';
-- The queue: finished work is deleted.
grant select, insert, update, delete on webhook_parcels to sekali_receiver@'%';
grant select, insert, update, delete on webhook_outbox_parcels to sekali_receiver@'%';
-- Outgoing messages: their state can change, but not their content.
grant select, insert,
      update (processing_status, status_reason, http_status, error_message, attempts, next_attempt_at, processed_at,
              lease_until, lease_holder, stale, held_for, handler_response)
    on webhook_outbox to sekali_receiver@'%';
grant select, insert on webhook_outbox_attempts to sekali_receiver@'%';
grant select, insert, update, delete on webhook_destinations to sekali_receiver@'%';
-- The history behind charts and the verdict.
grant select, insert, update, delete on webhook_traffic to sekali_receiver@'%';
grant select, insert, update, delete on webhook_cursors to sekali_receiver@'%';
grant select, insert, update, delete on webhook_fields to sekali_receiver@'%';
-- Reconciling, imports and what they have found.
grant select, insert, update, delete on webhook_reconciliations to sekali_receiver@'%';
grant select, insert, update, delete on webhook_missing to sekali_receiver@'%';
grant select, insert, update, delete on webhook_import_marks to sekali_receiver@'%';
grant select, insert, update, delete on webhook_unhandled to sekali_receiver@'%';
grant select, insert, update, delete on webhook_customer_reads to sekali_receiver@'%';
grant select, insert, update, delete on webhook_mirror_rows to sekali_receiver@'%';
-- Only for destinations with kind = "pull", whose attempts are recorded before they finish:
-- grant update (duration_us, status, reason, http_status, message) on webhook_outbox_attempts to sekali_receiver@'%';
-- Replays: progress can change, but not the filter, author or reason.
grant select, insert, update (status, next_seq, due_at, replayed, passed_over, ended_at, outcome) on webhook_replays to sekali_receiver@'%';
-- Access to the console, and the append-only audit log.
grant select, insert, delete on webhook_tokens to sekali_receiver@'%';
grant select, insert, delete on webhook_sessions to sekali_receiver@'%';
grant select, insert, delete on webhook_requests to sekali_receiver@'%';
grant select, insert on webhook_audit to sekali_receiver@'%';
-- These two hold a bounded number of rows for each source.
grant select, insert, delete on webhook_handshakes to sekali_receiver@'%';
grant select, insert, delete on webhook_rejected_requests to sekali_receiver@'%';
-- Optional, so that `sekali status` can name the session that has locked one of your tables or rows.
-- On MySQL:
-- grant select on performance_schema.* to sekali_receiver@'%';
-- On MariaDB, a table's lock needs that grant with performance_schema enabled, or else the plugin metadata_lock_info. A row's lock needs:
-- grant process on *.* to sekali_receiver@'%';
-- Add the grants that effects need on your own tables:
-- grant select, insert, update, delete on orders to sekali_receiver@'%';

-- The keeper prunes and erases.
grant insert on webhook_audit to sekali_keeper@'%';
grant select on webhook_schema to sekali_keeper@'%';
grant select on webhook_entities to sekali_keeper@'%';
grant select on webhook_outbox_parcels to sekali_keeper@'%';
grant select, delete on webhook_payloads to sekali_keeper@'%';
grant select, delete on webhook_deliveries to sekali_keeper@'%';
grant select, delete on webhook_positions to sekali_keeper@'%';
grant select, delete on webhook_rejections to sekali_keeper@'%';
grant select, delete on webhook_handshakes to sekali_keeper@'%';
grant select, delete on webhook_rejected_requests to sekali_keeper@'%';
grant select, insert, delete, update (message) on webhook_attempts to sekali_keeper@'%';
grant select, delete,
      update (body, topic, error_message, processing_status, status_reason, next_attempt_at, handler_response)
    on webhook_outbox to sekali_keeper@'%';
grant select, delete, update (message) on webhook_outbox_attempts to sekali_keeper@'%';
grant select, delete, update (headers, body) on webhook_variants to sekali_keeper@'%';
grant select, delete,
      update (processing_status, status_reason, response, error_message, next_attempt_at, lease_until, lease_holder,
              state_before_replay) on webhook_inbox to sekali_keeper@'%';
grant select, delete on webhook_row_keys to sekali_keeper@'%';
grant select, delete on webhook_addresses to sekali_keeper@'%';
grant select, delete on webhook_missing to sekali_keeper@'%';
grant select, delete on webhook_unhandled to sekali_keeper@'%';
grant select, delete on webhook_customer_reads to sekali_keeper@'%';
grant select, delete on webhook_mirror_rows to sekali_keeper@'%';
-- Pruning records how far it got, so that reconciling does not take pruned events for lost ones.
grant select, insert, update (source, api_host, pruned_until) on webhook_reconciliations to sekali_keeper@'%';
-- Erasing an entity replaces its id everywhere.
grant select, insert on webhook_erasure_key to sekali_keeper@'%';
grant select, insert, update on webhook_erasures to sekali_keeper@'%';
grant insert, update, delete on webhook_entities to sekali_keeper@'%';
grant select on webhook_parcels to sekali_keeper@'%';
grant update (event_id, entity_id, customer_id, source_url, content_hash, producer, delivered_at) on webhook_inbox to sekali_keeper@'%';
grant update (entity_id) on webhook_positions to sekali_keeper@'%';
grant update (decisions) on webhook_attempts to sekali_keeper@'%';
grant update (sort_key) on webhook_outbox to sekali_keeper@'%';
grant select, update (origins) on webhook_origins to sekali_keeper@'%';
grant select, update (subject, why) on webhook_audit to sekali_keeper@'%';
grant select, update (reason, filter, payload_filter) on webhook_replays to sekali_keeper@'%';

-- The receiver writes the tables of mirrors, and the keeper erases from them. Only a procedure can loop over tables.
drop procedure if exists sekali_grant_mirrors;
delimiter //
create procedure sekali_grant_mirrors()
begin
    declare name text;
    declare mirrors cursor for select table_name from information_schema.tables
        where table_schema = database() and table_comment = 'A mirror. Only Sekali writes this table.';
    declare exit handler for not found begin end;
    open mirrors;
    loop
        fetch mirrors into name;
        set @receiver = concat('grant select, insert, update, delete on `', name, '` to sekali_receiver@''%''');
        set @keeper = concat('grant select, delete on `', name, '` to sekali_keeper@''%''');
        prepare statement from @receiver;
        execute statement;
        prepare statement from @keeper;
        execute statement;
    end loop;
end //
delimiter ;
call sekali_grant_mirrors();
drop procedure sekali_grant_mirrors;

-- The reader sees no bodies.
grant select on sekali_events to sekali_reader@'%';
grant select on sekali_deliveries to sekali_reader@'%';
