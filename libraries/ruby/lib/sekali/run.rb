# frozen_string_literal: true

module Sekali
  # Takes one request through its steps: the plan, the transaction, and what follows the commit.
  class Run
    # How often a request runs `prepare:`. Each run may call a provider, so further ones are left
    # to Sekali's backoff.
    MAX_PREPARES = 2

    # Ends the transaction of a `rollback` request.
    class Rehearsed < StandardError; end

    # Ends the transaction, because another event has committed under a handler's lock since its
    # `prepare:` began. The message is that handler's name.
    class Overtaken < StandardError; end

    # What is committed so far.
    attr_reader :outcome

    def initialize(request)
      @request = request
      @outcome = Outcome.new
    end

    def finish
      @plan = Plan.new(@request)
      begin
        settle
      ensure
        outcome.skipped = @plan.skipped
      end
      FollowUp.new(@request, @plan, outcome).run
      outcome
    end

    private

    # Finds the outcome of the `each` and `latest` handlers: the stored one, or that of running
    # them.
    #
    # `prepare:` runs before the locks are taken, so its result may be out of date by then. Say
    # event 1 fetches the plan "basic", and the answer is slow. Event 2 fetches "pro" and commits,
    # which changes the lock's token. Event 1 finds the new token, rolls back, and fetches again.
    #
    # The other event may have been a twin of this one, so every round begins with the receipt.
    def settle
      overtaken = []
      while work?
        if overtaken.size == MAX_PREPARES
          raise Wait, "other events with the same lock kept committing while prepare of #{overtaken.last} ran"
        end

        begin
          return commit(prepare)
        rescue Overtaken => e
          overtaken << e.message
        end
      end
    end

    # Looks for the receipt first, unless the transaction can find a duplicate at no further cost.
    def work?
      return true if can_run? && @plan.errors.empty? && @plan.inside.none?(&:prepare)

      earlier = @request.transaction { |store| read_receipt(store) }
      if due?(earlier)
        raise_error_of_plan
        return true if can_run?
      end

      @outcome = earlier || Outcome.new
      @request.has_reached_tables = true
      false
    end

    def can_run? = @plan.inside.any? && @request.action != "inspect"

    def due?(earlier) = @request.action == "only" ? earlier&.missed.present? : earlier.nil?

    def read_receipt(store)
      receipt = store.read_receipt(@request.key)
      @request.pending_calls = Calls.of_event(store, @request.base_key)
      @seen_tokens = @plan.watched_locks.keys.index_with { |id| store.read_lock(id) }
      @request.has_reached_tables = !receipt.nil?
      receipt && @plan.repeat(@request.key, receipt)
    end

    def raise_error_of_plan
      @request.running, error = @plan.errors.first
      raise error if error
    end

    def prepare
      # What `lock:` has read may be older than the tokens, so `prepare:` must not get it again.
      ActiveRecord::Base.clear_query_caches_for_current_thread
      @plan.inside.select(&:prepare).to_h do |handler|
        [handler.name, @request.call(handler.name, handler.prepare, @request.event)]
      end
    end

    def commit(prepared)
      result = nil
      @request.transaction do |store, tries|
        tries.locking { take_locks(store) }
        attempt = Attempt.new(@request, @plan, prepared, store)
        result = @request.action == "only" ? attempt.run_missed : attempt.run_all
        raise Rehearsed if @request.action == "rollback"

        @request.pending_calls = Calls.of_event(store, @request.base_key) if may_have_calls?(attempt, result)
      end
      @outcome = result
    rescue Rehearsed
      @outcome = result
    end

    # Takes them in sorted order, so that two events cannot wait for each other, and before a read
    # takes its snapshot.
    def take_locks(store)
      @plan.locks.sort.each do |id|
        watcher = @plan.watched_locks[id]
        if id == @plan.default_lock
          # SQLite has one writer, and the receipt is written before any handler reads.
          store.take_lock_keeping_token(id) unless store.sqlite?
        elsif watcher
          raise Overtaken, watcher unless store.take_unchanged_lock(id, @seen_tokens[id])
        else
          store.take_lock(id)
        end
      end
    end

    def may_have_calls?(attempt, result)
      # A `latest` request may have left calls of a fetched event.
      is_fetched = @request.event.headers["sekali-origin"] == "fetch"
      attempt.calls? || result.duplicate? || !@request.action.nil? || is_fetched
    end
  end
end
