# frozen_string_literal: true

module Sekali
  # What the handlers did with an event. The lists have their names.
  class Outcome
    # The handlers whose work is committed, and the `latest` handlers that were skipped as late.
    attr_reader :ran, :late

    # The handlers that were added after the event had been handled.
    attr_accessor :missed

    # The handlers whose `when:` was false.
    attr_accessor :skipped

    # The task of each call that has run this time.
    attr_reader :tasks

    # Whether the event had been handled before.
    attr_accessor :duplicate
    alias duplicate? duplicate

    # The changes of a customer's state, in the form that Sekali gets.
    attr_reader :response

    def self.from_receipt(text)
      stored = JSON.parse(text)
      new(ran: stored["ran"] || [], late: stored["late"] || [], response: stored["response"])
    end

    def initialize(ran: [], late: [], duplicate: false, response: nil)
      @response = response
      @ran = ran
      @late = late
      @duplicate = duplicate
      @missed = []
      @skipped = []
      @tasks = []
    end

    # Returns what the handlers of a customer's state have returned, or nil if none has returned an
    # array of strings.
    def changes = Changes.read(response)

    def names = ran + late

    # Every library reads a receipt, so it gets no further field.
    def to_receipt = JSON.generate({ ran:, late:, response: }, ascii_only: true)

    def to_h = { ran:, late:, missed:, skipped:, tasks:, duplicate:, response: }.compact
  end
end
