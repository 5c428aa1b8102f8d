# frozen_string_literal: true

require "active_support/hash_with_indifferent_access"

module Sekali
  # An event whose signature Sekali has verified. sig/sekali.rbs has the type of each attribute.
  class Event
    # Far beyond any provider's payload, and far below the depth that overflows the stack.
    MAX_NESTING = 512

    # An idempotency key for other systems. It is the same on every retry. Each call of a task has
    # its own.
    attr_reader :key

    # The request's body, as the provider has sent it.
    attr_reader :body

    def initialize(head, body, key: head["key"], &scheduler)
      @head = head
      @body = body
      @key = key
      @scheduler = scheduler
    end

    def source = @head["source"]
    def tenant = @head["tenant"]
    def id = @head["id"]
    def type = @head["type"]
    def entity_type = @head["entity_type"]
    def entity = @head["entity"]
    def version = @head["version"]
    def time = @head["time"] && Time.iso8601(@head["time"])
    def received_at = Time.iso8601(@head["received_at"])
    def attempt = @head["attempt"]

    # Returns the headers that Sekali has stored, with lowercase names.
    def headers = @head["headers"]

    # Returns the seconds since a handler first raised Wait for this event, or 0.
    def waited = @head["waited_ms"].to_i / 1000.0

    # Returns the parsed JSON or form, or nil for any other body. Keys may be given as strings or
    # as symbols. Numbers with a fraction are BigDecimals.
    def payload = @payload ||= parse(BigDecimal)

    # Returns the payload with Floats for its fractions. A JSON column would store a BigDecimal as
    # a string.
    def json = @json ||= parse(nil)

    # Asks for a call of the task after the commit, at least once. The arguments are stored as JSON.
    def after(task, *arguments)
      raise "event.after works only in an each or latest handler, not in prepare or a task" unless @scheduler

      @scheduler.call(task.to_s, arguments)
      nil
    end

    # Leaves out the body and the headers, since an error's message may include this.
    def inspect = "#<#{self.class} #{source} #{id} #{type}>"

    private

    def parse(decimal_class)
      text = @head["document"] ? JSON.generate(@head["document"]) : body
      JSON.parse(text, decimal_class:, object_class: ActiveSupport::HashWithIndifferentAccess, max_nesting: MAX_NESTING)
    rescue JSON::ParserError, EncodingError
      nil
    end
  end
end
