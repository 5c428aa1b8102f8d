# frozen_string_literal: true

module Sekali
  # The tables and views that the Sekali server creates and migrates itself. If it shares the
  # application's database, leave them out of db/schema.rb. Sekali cannot start on a database into
  # which that file has loaded them.
  #
  #   ActiveRecord::SchemaDumper.ignore_tables += Sekali::SERVER_TABLES
  #
  # The gem does not do this itself, because without a shared database an application may have a
  # `webhook_deliveries` of its own.
  SERVER_TABLES = %w[
    sekali_deliveries sekali_events webhook_addresses webhook_applications webhook_attempts
    webhook_audit webhook_cursors webhook_customer_reads webhook_deliveries webhook_destinations
    webhook_entities webhook_erasure_key webhook_erasures webhook_fields webhook_first_imports
    webhook_fitted_effects webhook_handshakes webhook_import_marks webhook_inbox webhook_incidents
    webhook_mirror_rows webhook_missing webhook_nodes webhook_ordered_names webhook_origins
    webhook_outages
    webhook_outbox webhook_outbox_attempts webhook_outbox_parcels webhook_parcels webhook_payloads
    webhook_positions webhook_reconciliations webhook_rejected_requests webhook_rejections
    webhook_replays webhook_requests webhook_row_keys webhook_row_owners webhook_schema
    webhook_sessions webhook_tokens webhook_traffic webhook_unhandled webhook_variants
  ].freeze
end
