# frozen_string_literal: true

require "rails"
require "active_record/railtie"
require "action_controller/railtie"

# What `rails new --api` writes, without Bundler and the frameworks that handlers do not need.
class Application < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.api_only = true
  config.eager_load = false
  config.hosts << "test"
  config.secret_key_base = "fake-key"
  config.logger = ActiveSupport::Logger.new($stderr, level: :warn)
  config.log_level = :warn
end
