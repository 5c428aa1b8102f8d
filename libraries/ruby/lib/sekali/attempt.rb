# frozen_string_literal: true

module Sekali
  # The work of an event's transaction once its locks are taken: its receipt, its positions and its
  # handlers. After a deadlock, another attempt starts from nothing.
  class Attempt
    def initialize(request, plan, prepared, store)
      @request = request
      @plan = plan
      @prepared = prepared
      @store = store
      @calls = Calls.new(request, store)
      @changes = nil
    end

    def calls? = @calls.any?

    def run_all
      key = @request.key
      is_new = @store.open_receipt(key)
      @request.has_reached_tables = true
      return @plan.repeat(key, @store.read_receipt(key)) unless is_new

      follow_first_receipt
      outcome = run_handlers(was_forwarded: forwarded?)
      close_receipt(key, outcome)
      add_to_receipt(@request.first_key, outcome) if forced?
      outcome
    end

    # Runs the plan's one handler if the receipt names only others, and adds its name.
    def run_missed
      key = @request.key
      receipt = @store.lock_receipt(key)
      @request.has_reached_tables = true
      earlier = receipt ? @plan.repeat(key, receipt) : Outcome.new
      return earlier if earlier.missed.empty?

      # If the handler commits a part of its work, this receipt stays empty, and stops the next try.
      own_key = Protocol.digest(key, "only", @request.head["handler"])
      return @plan.repeat(own_key, @store.read_receipt(own_key)) unless @store.open_receipt(own_key)

      outcome = run_handlers(was_forwarded: false)
      close_receipt(own_key, outcome)
      add_to_receipt(key, outcome)
      outcome
    end

    private

    def forced? = !@request.first_key.nil? && !@request.latest_only?

    # A forced replay may be the event's first run. A resend for `latest` must follow that run.
    def follow_first_receipt
      @store.insert_mark(@request.first_key) if forced?

      is_resend = @request.latest_only? && @request.action.nil?
      return unless is_resend && @store.read_receipt(@request.first_key).nil?

      raise Wait, "its order has changed, but its handlers have not run yet"
    end

    # Returns whether an earlier handler has stored the key. A mark tells the keys that the library
    # adds.
    def forwarded?
      table = @request.handlers.once_table
      once_key = @request.head["once_key"]
      return false unless table && once_key

      mark = Protocol.digest("once", once_key)
      return @store.read_receipt(mark).nil? if @store.once_key?(table, once_key)

      @store.insert_once_key(table, once_key)
      @store.insert_mark(mark)
      false
    end

    def run_handlers(was_forwarded:)
      is_newest = advance_positions
      return Outcome.new(duplicate: true) if was_forwarded

      late, due = @plan.inside.partition { |handler| handler.latest? && !is_newest[@plan.positions[handler.name]] }
      due.each { |handler| run_handler(handler) }
      Outcome.new(ran: due.map(&:name), late: late.map(&:name), response: @changes && Changes.write(@changes))
    end

    # Returns for each position's id whether the event is the newest. It writes them in sorted
    # order, so that two events cannot wait for each other.
    def advance_positions
      order = @request.head["order"]
      with_own_key = @plan.inside.select(&:by).map { |handler| @plan.positions[handler.name] }

      @plan.positions.values.uniq.sort.index_with do |id|
        # A position remembers one entity. Times need not agree with versions, so with `by:` each
        # entity gets a position too.
        is_shared = with_own_key.include?(id) && @request.event.version
        ids = is_shared ? [Protocol.digest(id, order["entity"]), id] : [id]
        ids.all? { |one| @store.advance(one, order) }
      end
    end

    def run_handler(handler)
      @calls.collect(handler.name) do |event|
        prepared = handler.prepare ? [@prepared[handler.name]] : []
        scope = Scope.new(@request, handler.name, @store.connection)
        value = scope.run { @request.call(handler.name, handler.function, event, *prepared) }
        @changes = [*@changes, *value] if Protocol.state?(@request.head) && handler.latest? && Changes.list?(value)
      end
    end

    # Stores the outcome, which also proves that the transaction is still alive. If a handler has
    # rescued a database error, PostgreSQL would turn the commit into a rollback without a word.
    def close_receipt(key, outcome)
      problem = "the transaction ended before the commit, so nothing is stored. " \
                "A handler may have rescued a database error without transaction(requires_new: true)"
      return if @store.close_receipt(key, outcome.to_receipt)
      raise problem if @store.mysql?

      # Every retry would store those writes again.
      raise Reject, "a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint"
    rescue ActiveRecord::StatementInvalid => e
      raise "#{problem}: #{e.message}"
    end

    # Adds the handlers of a later run to the event's receipt, so that `events replay --handler`
    # spares them.
    def add_to_receipt(key, later)
      first = Outcome.from_receipt(@store.lock_receipt(key).presence || "{}")
      known = first.names
      return if known.empty?

      first.ran.concat(later.ran - known)
      first.late.concat(later.late - known)
      @store.close_receipt(key, first.to_receipt)
    end
  end
end
