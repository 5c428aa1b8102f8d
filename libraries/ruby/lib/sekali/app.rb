# frozen_string_literal: true

require "bigdecimal"
require "json"
require "openssl"
require "securerandom"
require "time"

require "rails"
require "active_record"

# Webhook handlers that run once for each event, in order, in a transaction of Active Record.
# Begin with Sekali::Handlers.
module Sekali
  # Rolls back. Sekali sends the event again soon, without using up an attempt.
  class Wait < StandardError; end

  # Rolls back, and makes the event a dead letter.
  class Reject < StandardError; end

  # Handlers.refresh has not brought the customer up to date. Sekali does that later, after the
  # customer's webhooks.
  class RefreshError < StandardError; end

  # The errors that fail one event. If one of them reached the server, its status 500 would pause
  # the whole destination.
  FAILURES = [StandardError, ScriptError, SystemStackError].freeze

  autoload :TestHelper, "sekali/test_helper"

  # Lets the block write beside the event's transaction, and returns its result. Such a write needs
  # a connection of its own. It stays if the event fails, and each retry repeats it.
  def self.outside(&block)
    scope = Scope.current
    scope ? scope.outside(&block) : yield
  end
end

require_relative "attempt"
require_relative "autocommit"
require_relative "calls"
require_relative "changes"
require_relative "endpoint"
require_relative "event"
require_relative "follow_up"
require_relative "function"
require_relative "handler"
require_relative "handlers"
require_relative "outcome"
require_relative "plan"
require_relative "protocol"
require_relative "railtie"
require_relative "refresh"
require_relative "request"
require_relative "run"
require_relative "scope"
require_relative "server_tables"
require_relative "state_request"
require_relative "statement"
require_relative "store"
require_relative "transaction"
require_relative "tries"
