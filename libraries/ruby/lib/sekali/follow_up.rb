# frozen_string_literal: true

module Sekali
  # The work after the commit: first the pending calls of tasks, and then the `after` handlers.
  class FollowUp
    def initialize(request, plan, outcome)
      @request = request
      @plan = plan
      @outcome = outcome
      @errors = {}
    end

    # One step that fails does not hold up the others. The first error is raised at the end.
    def run
      if [nil, "only", "latest"].include?(@request.action)
        @request.pending_calls.dup.each { |call| step(call.task) { run_call(call) } }
      end
      @plan.after.each { |handler| step(handler.name) { run_after(handler) } } if @request.action.nil?

      @request.running, error = @errors.first
      raise error if error
    end

    private

    def step(name)
      yield
    rescue *FAILURES => e
      @errors[name] ||= e
    end

    def run_call(call)
      # Another request for this event may have run it since the list was read.
      is_pending = @request.transaction { |store| store.read_pending(call.id..call.id).any? }
      if is_pending
        event = Event.new(@request.head, @request.event.body, key: call.id)
        @request.call(call.task, task_of(call), event, *call.arguments)
        @request.transaction { |store| store.finish_call(call.id) }
        @outcome.tasks << call.task
      end
      @request.pending_calls.delete(call)
    end

    def task_of(call)
      @request.handlers.tasks.fetch(call.task) do
        raise KeyError, "the task #{call.task} has a pending call, but is not registered. Register it again, " \
                        "or drop its calls with `bin/rails sekali:tasks DROP=#{call.task}`"
      end
    end

    def run_after(handler)
      marks = marks_of(handler)
      has_run = @request.transaction { |store| store.read_receipt(marks.first) }
      unless has_run
        raise @plan.errors[handler.name] if @plan.errors.key?(handler.name)

        @request.call(handler.name, handler.function, @request.event)
        @request.transaction { |store| marks.each { |mark| store.insert_mark(mark) } }
      end
      @outcome.ran << handler.name
    end

    # A forced replay may be the event's first run, so it leaves the mark of that run too.
    def marks_of(handler) = [@request.key, @request.first_key].compact.map { |key| Protocol.digest(key, handler.name) }
  end
end
