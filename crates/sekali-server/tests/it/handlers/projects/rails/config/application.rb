# frozen_string_literal: true

require_relative "boot"

require "rails"
require "active_record/railtie"
require "action_controller/railtie"
require "rails/test_unit/railtie"

Bundler.require(*Rails.groups)

# What `rails new` writes, without the frameworks that handlers do not need.
class Application < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.eager_load = false
  config.secret_key_base = "fake-key"
  config.logger = ActiveSupport::Logger.new($stderr)
  config.log_level = :info
end
