# frozen_string_literal: true

module Sekali
  # One run of one `each` or `latest` handler. It refuses that handler's writes through any other
  # connection than the event's, because a retry would repeat them.
  class Scope
    # The threads of a running handler. Ruby puts a new thread into the group of the one that has
    # started it.
    class Threads < ThreadGroup
      attr_accessor :scope
    end

    # Subscribes to the statements of Active Record, which calls `start` before it sends one.
    module Subscriber
      # The names of the statements with which Rails reads the schema, and of the library's own.
      UNWATCHED = %w[SCHEMA Sekali].freeze

      def self.start(_name, _id, payload)
        Scope.current&.check(payload[:connection], payload[:sql]) unless UNWATCHED.include?(payload[:name])
      end

      def self.finish(_name, _id, _payload) = nil
    end

    ActiveSupport::Notifications.subscribe("sql.active_record", Subscriber)

    # Returns the scope of the handler that is running here, or that has started this thread.
    #
    # A pool, such as that of Active Job's adapter `async`, may start a worker during a handler, and
    # then give it the work of other requests. Pools name their threads, so those are left alone.
    def self.current
      thread = Thread.current
      group = thread.group
      thread[:sekali_scope] || (group.scope if group.is_a?(Threads) && thread.name.nil?)
    end

    def initialize(request, handler, connection)
      @request = request
      @handler = handler
      @connection = connection
      @usual_group = Thread.current.group
      @mutex = Mutex.new
    end

    # Runs the handler. A refused write fails it even if it has rescued the error. Otherwise the
    # event would commit without a part of its work.
    def run(&block)
      threads = Threads.new
      threads.scope = self
      with_local(:sekali_scope) { in_group(threads, &block) }
    rescue *FAILURES
      raise unless @error
    ensure
      close(threads)
    end

    def outside(&block)
      @request.outside |= [@handler]
      with_local(:sekali_outside) { in_group(@usual_group, &block) }
    end

    # Raises unless a statement that is about to run is a read, or goes where it belongs.
    def check(connection, sql)
      is_own = connection.equal?(@connection)
      is_outside = Thread.current[:sekali_outside].equal?(self)
      return unless is_own == is_outside && Statement.write?(sql, connection.adapter_name)

      @mutex.synchronize do
        raise @error ||= RuntimeError.new(is_own ? own_write_problem : other_write_problem(connection)) unless @is_over
      end
    end

    private

    # The writes of a thread that outlives its handler can no longer fail the event, so they run.
    def close(threads)
      @mutex.synchronize { @is_over = true }
      threads.scope = nil
      return unless @error

      @request.running = @handler
      raise @error
    end

    def own_write_problem
      "a block of Sekali.outside wrote in the event's transaction, so a rollback would undo its write. " \
        "Remove Sekali.outside, or give the model a connection of its own with connects_to"
    end

    def other_write_problem(connection)
      database = connection.pool.try(:db_config)&.name
      "a handler wrote through another connection (to #{database || 'its database'}), beside the event's " \
        "transaction, so a retry would write again. A job, a cache entry and a broadcast are such writes too. " \
        "Move it to a task, or wrap it in Sekali.outside { … } if it may be repeated"
    end

    def with_local(name)
      earlier = Thread.current[name]
      Thread.current[name] = self
      yield
    ensure
      Thread.current[name] = earlier
    end

    # Under a fiber scheduler, other requests share this thread. No thread can leave a locked group.
    def in_group(group)
      earlier = Thread.current.group
      can_move = Fiber.scheduler.nil? && !earlier.enclosed? && !earlier.frozen?
      group.add(Thread.current) if can_move
      yield
    ensure
      earlier.add(Thread.current) if can_move
    end
  end
end
