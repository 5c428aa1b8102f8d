# frozen_string_literal: true

# Migrates and serves the application in rails/, into which the test has copied the files of examples/rails.

require "puma"
require "puma/server"
require_relative "rails/config/environment"
require_relative "rails/create_sekali_tables"

ApplicationRecord.connection_pool.with_connection do |connection|
  CreateSekaliTables.migrate(:up) unless connection.table_exists?(:sekali_receipts)
end

Rails.application.eager_load!
server = Puma::Server.new(Rails.application)
server.add_tcp_listener("127.0.0.1", Integer(ENV.fetch("PORT")))
server.run.join
