# frozen_string_literal: true

# Starts what `rails new` writes, without Bundler and the frameworks that handlers do not need.

require "logger"
require "rails"
require "active_record/railtie"
require "action_controller/railtie"
require "puma"
require "puma/server"

url = ENV.fetch("DATABASE_URL").sub(/\Asqlite:/, "sqlite3:").sub(/\Amysql:/, "mysql2:")
ENV["DATABASE_URL"] = url.start_with?("sqlite3:") ? "#{url}?timeout=5000" : url

# Its folder is the one in which it is started.
class Application < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = Dir.pwd
  config.eager_load = false
  config.hosts << "test"
  config.secret_key_base = "fake-key"
  config.logger = ActiveSupport::Logger.new($stderr, level: :warn)
  config.log_level = :warn
end

Rails.application.initialize!

def serve
  ActiveRecord::Base.connection_pool.release_connection
  server = Puma::Server.new(Rails.application)
  server.add_tcp_listener("127.0.0.1", Integer(ENV.fetch("PORT")))
  server.run.join
end
