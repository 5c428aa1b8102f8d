# frozen_string_literal: true

module Sekali
  # One verified request from Sekali, and what the steps that handle it share.
  class Request
    attr_reader :handlers, :head, :event

    # The name of the handler or task that is to blame for an error.
    attr_accessor :running

    # Whether the library's tables work. Until then, an error is not the event's fault.
    attr_accessor :has_reached_tables

    # The event's calls of tasks that have not run yet.
    attr_accessor :pending_calls

    # The names of the handlers that have called Sekali.outside.
    attr_accessor :outside

    def initialize(handlers, head, body, is_test: false)
      @handlers = handlers
      @head = head
      @event = Event.new(head, body)
      @is_test = is_test
      @pending_calls = []
      @outside = []
    end

    def action = head["action"]
    def key = head["key"]
    def first_key = head["first_key"]
    def latest_only? = head["latest_only"]

    # Returns the key under which the event's calls of tasks are stored.
    def base_key = latest_only? ? first_key : key

    # Returns the handlers for the event's source and type.
    def matching = handlers.handlers.select { |handler| handler.matches?(event) }

    # Returns those of the matching handlers that this request may run.
    def candidates
      # A resend for `latest` has a new key, so an `each` handler would pay twice.
      allowed = latest_only? ? matching.select(&:latest?) : matching
      action == "only" ? allowed.select { |handler| handler.name == head["handler"] && !handler.after? } : allowed
    end

    # Calls a function of the application, on behalf of the handler or task `name`.
    def call(name, function, *arguments)
      self.running = name
      value = function.call(handlers, *arguments)
      self.running = nil
      value
    end

    # Yields the Store within a transaction, and does so again after a conflict.
    def transaction(&block)
      Tries.new.run do |tries|
        self.running = nil
        Transaction.open(handlers.record_class, is_test: @is_test) { |store| block.call(store, tries) }
      end
    end
  end
end
