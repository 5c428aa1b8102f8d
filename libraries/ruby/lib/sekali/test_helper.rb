# frozen_string_literal: true

module Sekali
  # Delivers an event to the handlers without a server. Include it in a test.
  module TestHelper
    # The options of #deliver, with their defaults. So by default, all events are about one entity,
    # and each is newer than the one before. Events with the same type and payload have the same id.
    # Each `sekali.customer` has a new id, and is about its customer.
    DEFAULTS = { id: nil, entity: "entity", time: nil, version: nil, tenant: "", waited: 0, headers: {} }.freeze

    # Runs handlers and tasks as for a real request, and raises what they raise. It works within a
    # test's transaction. The payload is a hash, or the raw body as a string.
    def deliver(handlers, source, type, payload, **options)
      options.assert_valid_keys(*DEFAULTS.keys)
      is_known = handlers.handlers.any? { |handler| handler.source == source.to_s }
      raise ArgumentError, "#{handlers} has no handler for the source #{source}" unless is_known

      body = payload.is_a?(String) ? payload : JSON.generate(payload)
      head = TestHelper.head(source.to_s, type, body, TestHelper.defaults(type, body).merge(options))
      outcome = Run.new(Request.new(handlers, head, body, is_test: true)).finish

      # A receipt from an earlier test must not look like a run.
      [outcome.ran, outcome.late].each(&:clear) if outcome.duplicate?
      outcome
    end

    class << self
      def defaults(type, body)
        return DEFAULTS unless type == Protocol::STATE_TYPE

        DEFAULTS.merge(id: "state_#{SecureRandom.hex(12)}", entity: JSON.parse(body).fetch("customer").fetch("id"))
      end

      # Returns what Sekali would say about the event.
      def head(source, type, body, options)
        id = (options[:id] || Protocol.digest(type, body)[0, 24]).to_s
        tenant, entity = options.values_at(:tenant, :entity).map(&:to_s)
        {
          "destination" => "test", "source" => source, "tenant" => tenant, "id" => id, "type" => type,
          "key" => Protocol.digest(source, tenant, id, "", "test"), "once_key" => Protocol.digest(source, tenant, id),
          "latest_only" => false, "attempt" => 1, "waited_ms" => (options[:waited].to_f * 1000).round,
          "headers" => options[:headers].transform_keys { |name| name.to_s.downcase },
          **place(Protocol.digest(source, tenant, entity), entity, options)
        }
      end

      private

      def place(digest, entity, options)
        now = Time.now.utc
        time = (options[:time] || now).to_time.getutc.iso8601(6)
        position = options[:version].to_s.rjust(19, "0") + time
        {
          "entity_type" => "", "entity" => entity, "version" => options[:version],
          "time" => time, "received_at" => now.iso8601(6),
          "order" => { "entity" => digest, "position" => position, "time" => time + digest }
        }
      end
    end
  end
end
