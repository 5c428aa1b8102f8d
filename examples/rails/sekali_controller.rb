# frozen_string_literal: true

# Receives events from a Sekali destination with kind = "app", and runs their handlers. Copy this file as it is, and
# subclass it. It needs PostgreSQL or SQLite, and the variable SEKALI_APP_SECRET.
#
#   class WebhooksController < SekaliController
#     each :add_credits, source: "stripe", types: ["checkout.session.completed"]
#     latest :keep_plan, source: "stripe", types: ["customer.subscription.*"]
#
# A handler is a method that gets an Event. An event's handlers share one transaction of ApplicationRecord with its
# receipt. Any other work, such as an email or a write to another database, may be repeated.
class SekaliController < ActionController::API
  # Rolls back. Sekali sends the event again soon, without using up an attempt.
  class Wait < StandardError; end
  # Rolls back. Sekali makes the event a dead letter.
  class Reject < StandardError; end

  # @!attribute payload
  #   @return [Hash, Array, nil] the parsed JSON or form, or nil for any other body. Fractions are BigDecimals
  # @!attribute waited
  #   @return [Float] the seconds since a handler first raised Wait for this event, or 0
  Event = Struct.new(:source, :tenant, :id, :type, :entity, :attempt, :body, :payload, :waited, keyword_init: true)

  Handler = Struct.new(:name, :kind, :source, :types) do
    # @param head [Hash] the first line of Sekali's request
    # @return [Boolean]
    def matches?(head)
      patterns = types.map { |type| /\A#{Regexp.escape(type).gsub('\*', '.*')}\z/ }
      source == head["source"] && patterns.any? { |pattern| pattern.match?(head["type"]) }
    end
  end

  class_attribute :handlers, default: [], instance_accessor: false

  class << self
    # Registers a method that runs once for each event, in any order of events.
    # @param name [Symbol]
    # @param source [String] the id of a source in sekali.toml
    # @param types [Array<String>] event types, in which * matches any text
    # @return [void]
    def each(name, source:, types:) = register(Handler.new(name, :each, source, Array(types)))

    # Registers a method that is skipped if it has seen a newer event of the same entity. It must write the entity's
    # whole state from any one event, and may run more than once for it.
    # @param (see .each)
    # @return [void]
    def latest(name, source:, types:) = register(Handler.new(name, :latest, source, Array(types)))

    private

    # @param handler [Handler]
    # @return [void]
    def register(handler)
      others = handlers.select { |other| other.source == handler.source }
      has_same_name = others.any? { |other| other.name == handler.name }
      is_second_latest = handler.kind == :latest && others.any? { |other| other.kind == :latest }
      raise ArgumentError, "#{handler.name} is registered twice; list all of its types once" if has_same_name
      raise ArgumentError, "#{handler.source} can have only one latest handler; give it all types" if is_second_latest

      self.handlers += [handler]
    end
  end

  # @return [void]
  def create
    delivery = Delivery.new(request.headers["Sekali-Signature"].to_s, request.raw_post.to_s)
    answer = delivery.handle(self.class.handlers) { |handler, event| send(handler.name, event) }
    render json: { sekali: 1, **answer }
  rescue Delivery::Refused => e
    render json: { sekali: 1, result: "refused", error: { message: e.message } }, status: :unauthorized
  end

  # One verified request from Sekali. It is a line of JSON, the head, followed by the event's body.
  class Delivery
    class Refused < StandardError; end

    TOLERANCE_SECONDS = 300
    # SQLite has one writer. Before Rails 8, a thread that waits for its turn also blocks the thread that is writing.
    SQLITE_WRITER = Mutex.new

    # @param signature [String]
    # @param body [String]
    # @raise [Refused] if Sekali has not just sent the request, or if it asks for something that is not implemented
    def initialize(signature, body)
      verify(signature, body.b)
      line, @body = body.b.split("\n", 2)
      @head = JSON.parse(line)
      @token = SecureRandom.hex(16)
      check_support
    end

    # @param handlers [Array<Handler>] all handlers of the application
    # @yieldparam handler [Handler] a handler to run
    # @yieldparam event [Event]
    # @return [Hash] the answer
    def handle(handlers, &block)
      answer = { key: @head["key"], handlers: (handlers.map(&:to_h) if @head["wants_handlers"]) }.compact
      answer.merge(run(handlers.select { |handler| handler.matches?(@head) }, &block), result: "done")
    rescue Wait, Reject => e
      answer.merge(result: e.is_a?(Wait) ? "wait" : "reject", error: { handler: @running, message: e.message })
    rescue StandardError => e
      Rails.logger.error(e.full_message(highlight: false))
      place = Rails.backtrace_cleaner.clean(e.backtrace).first
      error = { handler: @running, type: e.class.name, message: e.message.truncate(1000), place: }
      answer.merge(result: @has_reached_tables ? "failed" : "unavailable", error:)
    end

    private

    # `sekali status` tells the cause of a refusal from these words.
    # @param signature [String]
    # @param body [String]
    # @return [void]
    def verify(signature, body)
      seconds, digest = signature.b.match(/\At=(\d{1,12}),v1=(\h{64})\z/)&.captures
      raise Refused, 'it has no Sekali-Signature; the destination needs kind = "app"' unless digest

      secret = ENV.fetch("SEKALI_APP_SECRET", "")
      raise Refused, "the signature is wrong, because the application has no SEKALI_APP_SECRET" if secret.blank?

      expected = OpenSSL::HMAC.hexdigest("SHA256", secret, "sekali-app-v1\n#{seconds}\n#{body}")
      is_signed = OpenSSL.secure_compare(expected, digest)
      raise Refused, "the signature is wrong; Sekali and the application need the same secret" unless is_signed

      ahead = Time.now.to_i - seconds.to_i
      offset = "#{ahead.abs} s #{ahead.negative? ? 'behind' : 'ahead'}"
      raise Refused, "the signature has expired; the application's clock is #{offset}" if ahead.abs > TOLERANCE_SECONDS
    end

    # A refusal may pause the destination. The action "latest" concerns only one event, so #run rejects it instead.
    # @return [void]
    def check_support
      is_supported = @head["sekali"] == 1 || @head["action"] == "latest"
      feature = @head["action"] ? "the action #{@head['action']}" : "this version of the protocol"
      raise Refused, "SekaliController does not implement #{feature}" unless is_supported

      is_forward = @head["destination"] == "forward" || @head["wants_response"]
      raise Refused, 'SekaliController takes no forwards; use kind = "app" instead' if is_forward
    end

    # @param handlers [Array<Handler>] the handlers for the event's source and type
    # @return [Hash] the names of the handlers that ran, and of those that were late
    def run(handlers, &block)
      if handlers.any? && @head["action"]
        raise Reject, "SekaliController takes a fetched object only as a new event, with accept_fetched = true"
      end

      # A resend for latest has a new key. Without this line, an each handler would pay twice.
      handlers = handlers.select { |handler| handler.kind == :latest } if @head["latest_only"]
      # An event without a receipt can be replayed once it has a handler.
      return {} if handlers.empty?

      transaction do
        is_new = insert_receipt(@head["key"], @token, "")
        @has_reached_tables = true
        next stored_outcome unless is_new

        follow_first_receipt if @head["first_key"]
        run_handlers(handlers, &block).tap { |outcome| close_receipt(outcome) }
      end
    end

    # @return [Hash] the outcome of the request that has inserted the receipt
    def stored_outcome
      outcome = read_receipt(@head["key"])
      return JSON.parse(outcome).slice("ran", "late").merge(duplicate: true) if outcome.present?

      raise "an earlier attempt committed only a part of its work. " \
            "Undo that part, then delete the row #{@head['key']} from sekali_receipts"
    end

    # A resend for latest must follow the event's first run. A forced replay may itself be the first run.
    # @return [void]
    def follow_first_receipt
      if @head["latest_only"]
        raise Wait, "its order has changed, but its handlers have not run yet" unless read_receipt(@head["first_key"])
      else
        insert_receipt(@head["first_key"], "", "{}")
      end
    end

    # @param handlers [Array<Handler>]
    # @return [Hash]
    def run_handlers(handlers)
      payload = @head["document"] || suppress(JSON::ParserError) { JSON.parse(@body, decimal_class: BigDecimal) }
      fields = @head.slice("source", "tenant", "id", "type", "entity", "attempt").symbolize_keys
      event = Event.new(**fields, body: @body, payload:, waited: @head["waited_ms"].to_i / 1000.0)

      ran, late = handlers.partition { |handler| handler.kind == :each || advance_position }
      ran.each do |handler|
        @running = handler.name
        yield handler, event
      end
      @running = nil
      { ran: ran.map(&:name), late: late.map(&:name) }
    rescue ActiveRecord::Rollback
      # The transaction would swallow it, and the event would count as handled.
      raise "it raised ActiveRecord::Rollback; raise Wait, Reject or another error instead"
    end

    # Locks the entity's position until the commit, and moves it to this event.
    # @return [Boolean] false if a newer event has the position
    def advance_position
      raise "the event has no entity to be ordered by; set the source's map.entity_id" unless @head["entity"]

      entity, position, time = @head["order"].values_at("entity", "position", "time")
      parts = ["default", @head["destination"], @head["source"], "entity", entity]
      id = OpenSSL::Digest.hexdigest("SHA256", parts.join("\n"))
      write(<<~SQL, id, @token, entity)
        insert into sekali_positions (id, token, entity, entity_order, time_order) values (?, ?, ?, '', '')
        on conflict (id) do update set token = excluded.token
      SQL
      # Ruby compares strings as bytes. The database's collation may not.
      return false if position < read("select entity_order from sekali_positions where id = ?", id)

      write("update sekali_positions set entity_order = ?, time_order = ? where id = ?", position, time, id)
    end

    # Stores the outcome, which also proves that the transaction is still alive. If a handler has rescued a database
    # error, PostgreSQL would turn the commit into a rollback without a word.
    # @param outcome [Hash]
    # @return [void]
    def close_receipt(outcome)
      sql = "update sekali_receipts set outcome = ? where id = ? and token = ?"
      return if write(sql, outcome.to_json, @head["key"], @token)

      # Each retry would store those writes again.
      @rejection = Reject.new("a handler has rolled back, so its later writes may be stored; use a savepoint")
      raise @rejection
    rescue ActiveRecord::StatementInvalid => e
      raise "the transaction ended before the commit. A handler may have rescued a database error: #{e.message}"
    end

    # A twin of this request waits here until the first one has committed or rolled back.
    # @param key [String]
    # @param token [String]
    # @param outcome [String]
    # @return [Boolean] whether the key is new
    def insert_receipt(key, token, outcome)
      write(<<~SQL, key, token, Time.now.to_i, outcome)
        insert into sekali_receipts (id, token, created_at, outcome) values (?, ?, ?, ?) on conflict do nothing
      SQL
    end

    # @param key [String]
    # @return [String, nil] the outcome, if the receipt exists
    def read_receipt(key) = read("select outcome from sekali_receipts where id = ?", key)

    # @return [Object] the block's value
    def transaction(&block)
      ApplicationRecord.connection_pool.with_connection do |connection|
        @connection = connection
        case connection.adapter_name
        when "PostgreSQL", "PostGIS" then connection.transaction(&block)
        when "SQLite" then SQLITE_WRITER.synchronize { connection.transaction(&block) }
        else raise "SekaliController needs PostgreSQL or SQLite, not #{connection.adapter_name}"
        end
      end
    rescue ActiveRecord::StatementInvalid => e
      # After a handler's rollback, SQLite fails that of Rails. Its error must not hide the rejection.
      raise @rejection || e
    end

    # @param statement [Array<String, Integer>] the SQL and its values
    # @return [Boolean] whether it changed a row
    def write(*statement) = @connection.update(ApplicationRecord.sanitize_sql_array(statement)) == 1

    # @param statement [Array<String>] the SQL and its values
    # @return [String, nil] the first value, never from the query cache
    def read(*statement) = @connection.exec_query(ApplicationRecord.sanitize_sql_array(statement)).rows.dig(0, 0)
  end
end
