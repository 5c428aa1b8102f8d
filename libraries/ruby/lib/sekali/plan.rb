# frozen_string_literal: true

module Sekali
  # Decides before the transaction which handlers want an event, and which positions and locks they
  # need.
  class Plan
    # The `each` and `latest` handlers, the `after` handlers, and the names of those whose `when:`
    # was false.
    attr_reader :inside, :after, :skipped

    # The id of the position of each `latest` handler, by its name.
    attr_reader :positions

    # The ids of all locks. `watched_locks` has those of the handlers with a `prepare:`, each with
    # the name of the first such handler.
    attr_reader :locks, :watched_locks

    # The id of the lock of the event's customer or entity, if a handler has no `lock:` and no other
    # takes that one.
    attr_reader :default_lock

    # The errors of `when:`, `by:` and `lock:`, by handler. They count only if that handler still
    # has to run.
    attr_reader :errors

    # A named group is shared by all sources and destinations. The default group is not.
    def self.position_id(head, group, by)
      owner = group == Handler::DEFAULT_GROUP ? head.values_at("destination", "source") : ["", ""]
      Protocol.digest(group, *owner, *(by ? ["by", by] : ["entity", head.dig("order", "entity")]))
    end

    def initialize(request)
      @request = request
      @positions = {}
      @locks = []
      @watched_locks = {}
      @errors = {}

      chosen, skipped = request.candidates.partition { |handler| choose(handler) }
      request.running = nil
      @after, @inside = chosen.partition(&:after?)
      @skipped = skipped.map(&:name)
      add_default_lock
    end

    # Returns the outcome for an event that has a receipt.
    def repeat(key, receipt)
      if receipt.blank?
        raise "an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. " \
              "Undo that part, then delete the row #{key} from sekali_receipts"
      end

      outcome = Outcome.from_receipt(receipt)
      outcome.missed = inside.map(&:name) - outcome.names if outcome.names.any?
      outcome.duplicate = true
      outcome
    end

    private

    def choose(handler)
      return false if handler.condition && !ask(handler, handler.condition)
      return true if @request.action == "inspect"

      positions[handler.name] = position_of(handler) if handler.latest?
      add_lock(handler, ask(handler, handler.lock)) if handler.lock
      true
    rescue *FAILURES => e
      errors[handler.name] = e
      true
    end

    def ask(handler, function) = @request.call(handler.name, function, @request.event)

    def position_of(handler)
      unless handler.by || @request.event.entity
        raise "the event has no entity to be ordered by; pass by:, or set the source's map.entity_id"
      end

      by = key_from(:by, ask(handler, handler.by)) if handler.by
      Plan.position_id(@request.head, handler.group || Handler::DEFAULT_GROUP, by)
    end

    def add_lock(handler, key)
      return if key.nil?

      id = Protocol.digest("lock", key_from(:lock, key))
      @locks |= [id]
      watched_locks[id] ||= handler.name if handler.prepare
    end

    def add_default_lock
      key = @request.head["customer"].presence || @request.event.entity.presence
      return if key.nil? || inside.all?(&:lock)

      id = Protocol.digest("lock", key)
      @default_lock = id unless locks.include?(id)
      @locks |= [id]
    end

    # The text of a record or a hash would differ from one request to the next.
    def key_from(option, value)
      is_key = value.is_a?(String) || value.is_a?(Symbol) || value.is_a?(Integer)
      return value.to_s if is_key && !value.to_s.empty?

      raise TypeError, "#{option}: must return an integer or a string that is not empty, not this #{value.class}"
    end
  end
end
