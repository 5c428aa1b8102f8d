# frozen_string_literal: true

module Sekali
  # A transaction of Active Record that commits all of its work or nothing.
  class Transaction
    # SQLite has one writer. Before Rails 8, a thread that waits for its turn also blocks the thread
    # that is writing.
    SQLITE_WRITER = Monitor.new

    class << self
      # Yields the Store within a transaction. Only a test may do so inside another one.
      def open(record_class, is_test: false, &block)
        (record_class || ActiveRecord::Base).connection_pool.with_connection do |connection|
          if connection.transaction_open? && !is_test
            raise "a transaction is already open, so the event could not commit; exempt this route from it"
          end

          new(connection).run(&block)
        end
      end

      # Returns whether the database asks for the transaction to be run again.
      def conflict?(error)
        return false if error.nil?
        return true if error.is_a?(ActiveRecord::TransactionRollbackError)

        # Rails has no class for these errors of SQLite and MariaDB.
        is_busy = error.message.b.match?(/database is locked|Record has changed since last read/)
        (is_busy && error.is_a?(ActiveRecord::ActiveRecordError)) || conflict?(error.cause)
      end

      # Returns whether a statement has conflicted with another transaction, or timed out.
      def contention?(error)
        conflict?(error) || error.is_a?(ActiveRecord::LockWaitTimeout) || error.is_a?(ActiveRecord::QueryAborted)
      end
    end

    def initialize(connection)
      @connection = connection
      @store = Store.new(connection)
    end

    def run(&block)
      return SQLITE_WRITER.synchronize { commit(&block) } if @store.sqlite?
      return without_autocommit { commit(&block) } if @store.mysql? && !@connection.transaction_open?

      commit(&block)
    end

    private

    def commit(&block)
      @connection.transaction(requires_new: true) { work(&block) }
    rescue ActiveRecord::ActiveRecordError => e
      # If a handler has ended the transaction, Rails' own rollback fails too. That must not hide
      # the cause.
      raise @error || e
    end

    def work
      value = yield @store
      is_finished = true
      value
    rescue ActiveRecord::Rollback
      # Rails would swallow it, and the event would count as handled.
      raise @error = RuntimeError.new("it raised ActiveRecord::Rollback; raise Wait, Reject or another error instead")
    rescue Exception => e # rubocop:disable Lint/RescueException -- it is raised again
      raise @error = e
    ensure
      # Rails would commit the work so far.
      raise "a throw or a timeout has ended the handler" unless is_finished || @error
    end

    # A deadlock ends MySQL's whole transaction. If a handler rescued it, each later statement would
    # be committed by itself, and repeated by the retry.
    def without_autocommit
      @connection.execute("set autocommit = 0", "Sekali")
      value = yield
      is_committed = true
      value
    ensure
      restore_autocommit(is_committed)
    end

    # Turning it on commits whatever is open.
    def restore_autocommit(is_committed)
      @connection.execute("rollback", "Sekali") unless is_committed
      @connection.execute("set autocommit = 1", "Sekali")
    rescue StandardError
      # The application's next request must not get a connection that never commits.
      @connection.disconnect!
    end
  end
end
