# frozen_string_literal: true

module Sekali
  # The calls of tasks: how `event.after` stores them in one transaction, and how they are read.
  class Calls
    # A call that has not run yet.
    Call = Struct.new(:id, :created_at, :task, :arguments, :number, :source, :event, keyword_init: true)

    # Tells the numbers apart that #write_json has written: the Float 1.5 as `1.5`, and the
    # BigDecimal as `1.5E0`.
    module Number
      def self.try_convert(text) = text.include?("E") ? BigDecimal(text) : Float(text)
    end

    ID_DIGITS = 23

    class << self
      # Returns the pending calls of one event, in the order in which they were made.
      def of_event(store, base_key)
        ids = (prefix(base_key) + ("0" * ID_DIGITS))..(prefix(base_key) + ("9" * ID_DIGITS))
        read(store, ids).sort_by { |call| [call.number, call.id] }
      end

      # Returns all pending calls, the oldest first.
      def all(store) = read(store, nil).sort_by { |call| [call.created_at, call.event, call.number] }

      def prefix(base_key) = "#{base_key[0, 40]}t"

      private

      def read(store, ids)
        store.read_pending(ids).map do |id, created_at, text|
          stored = JSON.parse(text, decimal_class: Number, object_class: ActiveSupport::HashWithIndifferentAccess)
          fields = %i[task arguments number source event].index_with { |name| stored[name] }
          Call.new(id:, created_at: created_at.to_i, **fields)
        end
      end
    end

    def initialize(request, store)
      @request = request
      @store = store
      @counts = Hash.new(0)
    end

    def any? = @counts.any?

    # Yields an event whose `after` stores calls for the handler, until the block ends.
    #
    # A call that could not be stored fails the event even if the handler has rescued the error.
    # Otherwise the event would commit without a part of its work.
    def collect(handler)
      @handler = handler
      yield Event.new(@request.head, @request.event.body) { |task, arguments| schedule(task, arguments) }
      @request.running = handler if @error
      raise @error if @error
    ensure
      @handler = nil
    end

    private

    def schedule(task, arguments)
      raise "event.after works only while its handler runs, so not in after_commit" unless @handler

      # An import must not send an email for each object that the provider has.
      add(task, arguments) unless @request.action == "import"
    rescue StandardError => e
      @error ||= e
      raise
    end

    def add(task, arguments)
      check_task(task, arguments)
      event = @request.event
      call = { task:, arguments:, number: @counts.values.sum, source: event.source, event: event.id }
      suffix = Protocol.digest(@handler, task, @counts[[@handler, task]].to_s)[0, ID_DIGITS].tr("a-f", "0-5")
      @store.add_call(Calls.prefix(@request.base_key) + suffix, write_json(call))
      @counts[[@handler, task]] += 1
    end

    # A call that cannot run would fail only after the commit, and then on every retry.
    def check_task(task, arguments)
      function = @request.handlers.tasks[task]
      raise ArgumentError, "event.after needs the name of a task, and #{task} is not one" unless function

      return if function.takes?(@request.handlers, @request.event, *arguments)

      raise ArgumentError, "the task #{task} cannot take these arguments. Its first parameter is the event"
    end

    def write_json(value)
      case value
      when Array then "[#{value.map { |item| write_json(item) }.join(',')}]"
      when Hash then "{#{value.map { |key, item| "#{write_json(key.to_s)}:#{write_json(item)}" }.join(',')}}"
      when BigDecimal then value.finite? ? "#{value.to_s('F')}E0" : write_json(value.to_f)
      when nil, true, false, String, Integer, Float then JSON.generate(value, ascii_only: true)
      else
        raise TypeError, "the arguments of a task are stored as JSON, which has no #{value.class}. " \
                         "Pass an id, a string, a number, an array or a hash"
      end
    end
  end
end
