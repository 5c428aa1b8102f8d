# frozen_string_literal: true

module Sekali
  # Turns MySQL's autocommit off for one transaction.
  #
  # A deadlock ends MySQL's whole transaction. If a handler rescued it, each later statement would
  # be committed by itself, and repeated by the retry.
  #
  # Add this object to the transaction as its first record. Rails then calls #committed! before the
  # models' `after_commit` callbacks, whose writes need autocommit again.
  class Autocommit
    def initialize(connection)
      @connection = connection
    end

    def off
      @connection.execute("set autocommit = 0", "Sekali")
      yield
    ensure
      # Turning it on commits whatever is open.
      restore("rollback", "set autocommit = 1") unless @is_committed
    end

    def committed!(**)
      @is_committed = true
      restore("set autocommit = 1")
    end

    # Rails calls these on each record of a transaction.
    def before_committed! = nil
    def rolledback!(**) = nil
    def trigger_transactional_callbacks? = false

    private

    def restore(*statements)
      statements.each { |statement| @connection.execute(statement, "Sekali") }
    rescue StandardError
      # The application's next request must not get a connection that never commits.
      @connection.disconnect!
    end
  end
end
