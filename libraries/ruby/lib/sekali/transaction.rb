# frozen_string_literal: true

module Sekali
  # A transaction of Active Record that commits all of its work or nothing.
  class Transaction
    # SQLite has one writer. Before Rails 8, a thread that waits for its turn also blocks the thread
    # that is writing.
    SQLITE_WRITER = Monitor.new

    # Marks the error of an `after_commit` callback. Running the transaction again would find the
    # receipt, and hide that error.
    module AfterCommit; end

    # Keeps a connection with its thread. After a deadlock within a savepoint, Rails 6.1 throws the
    # connection away. If the handler rescued that error, its later writes would get a new
    # connection and be committed there, and the retry would repeat them.
    module Pinning
      def while_pinned_by_sekali
        @is_pinned_by_sekali = true
        yield
      ensure
        @is_pinned_by_sekali = false
      end

      def throw_away!
        super unless @is_pinned_by_sekali
      end
    end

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
        return false if error.nil? || error.is_a?(AfterCommit)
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
      return commit(&block) if !@store.mysql? || @connection.transaction_open?

      @autocommit = Autocommit.new(@connection)
      @autocommit.off { commit(&block) }
    end

    private

    def commit(&block)
      value = @connection.transaction(requires_new: true) { work(&block) }
      # Rails swallows the ActiveRecord::Rollback of a callback too.
      raise "a before_commit callback has rolled the transaction back" unless @state.committed?

      value
    rescue StandardError => e
      raise e.extend(AfterCommit) if @state&.committed?

      # If a handler has ended the transaction, Rails' own rollback fails too. That must not hide
      # the cause.
      raise @error || e
    end

    def work
      @state = @connection.current_transaction.state
      @connection.add_transaction_record(@autocommit) if @autocommit
      value = @connection.extend(Pinning).while_pinned_by_sekali { yield @store }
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
  end
end
