# frozen_string_literal: true

require "active_support/core_ext/class/attribute"

module Sekali
  # The base of the class that has an application's handlers. That class is also their route.
  #
  #   class Webhooks < Sekali::Handlers
  #     each :add_credits, source: "stripe", types: "invoice.paid" do |event|
  #       Customer.update_counters(event.payload.dig(:data, :object, :customer), credits: 100)
  #     end
  #   end
  #
  #   mount Webhooks, at: "/sekali"
  #
  # A block runs as a method of a new instance, so it can `return` and call private methods. In
  # place of a block or a lambda, a method's name will do.
  class Handlers
    Wait = Sekali::Wait
    Reject = Sekali::Reject

    # The secret that Sekali's destination has, or a list while it is being rotated. By default, it
    # is the variable SEKALI_APP_SECRET.
    class_attribute :secret, instance_accessor: false

    # The address of Sekali's public listener, which only `refresh` needs. By default, it is the
    # variable SEKALI_URL.
    class_attribute :url, instance_accessor: false

    # If this is set, requests for any other destination are refused.
    class_attribute :destination, instance_accessor: false

    # The table in whose column `idempotency_key` an earlier handler stored the keys of a forward.
    class_attribute :once_table, instance_accessor: false

    # The abstract class whose database has the receipts. Only writes to that database happen once.
    class_attribute :record_class, instance_accessor: false

    class_attribute :handlers, default: [].freeze, instance_accessor: false
    class_attribute :tasks, default: {}.freeze, instance_accessor: false

    class << self
      # Runs the block once for every event, late ones too. In a type, `*` matches any text.
      #
      # It skips an event for which `when:` is false. Events with one key from `lock:` run one
      # after another. `prepare:` runs before the transaction, and its result is the block's second
      # argument. If another event with the same lock commits meanwhile, `prepare:` runs again.
      # Without `lock:`, the key is the event's customer, or else its entity, and `prepare:` runs
      # once.
      def each(name, source:, types:, **options, &block)
        register(Handler.new(:each, name, block, source:, types:, **options))
      end

      # Runs the block unless its `group:` has handled a newer event of the entity, or of the key
      # from `by:`. It also has the options of `each`.
      #
      # An event for which `when:` is false leaves the order as it is, unlike an early `return`.
      def latest(name, source:, types:, **options, &block)
        register(Handler.new(:latest, name, block, source:, types:, **options))
      end

      # Runs the block after the commit, at least once. Its only option is `when:`.
      def after(name, source:, types:, **options, &block)
        register(Handler.new(:after, name, block, source:, types:, **options))
      end

      # Lets handlers ask for the block with `event.after(name, *arguments)`. Its pending calls are
      # stored under its name.
      def task(name, &block)
        raise ArgumentError, "two tasks are named #{name}" if tasks.key?(name.to_s)

        self.tasks = tasks.merge(name.to_s => Function.new(block || name.to_sym)).freeze
        nil
      end

      # Answers a request from Sekali, as a Rack application.
      def call(env) = Endpoint.new(self).call(env)

      # Runs the handlers of `sekali.customer` now, with the customer's present state, and returns
      # their changes. `timeout:` limits the wait for Sekali. Every failure raises a RefreshError.
      def refresh(source, customer, tenant: nil, timeout: Refresh::DEFAULT_SECONDS)
        Refresh.new(self, source.to_s, customer).call(tenant:, seconds: timeout.to_f)
      end

      # Returns the secrets that are in use.
      def secrets = Array(secret || ENV.fetch("SEKALI_APP_SECRET", nil))

      private

      def register(handler)
        handlers.each { |other| handler.check_against(other) }
        self.handlers = [*handlers, handler].freeze
        nil
      end
    end
  end
end
