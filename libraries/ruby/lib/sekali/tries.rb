# frozen_string_literal: true

module Sekali
  # Runs a transaction again after a deadlock or a serialization failure.
  class Tries
    MAX_FAILURES = 8

    # How long an event keeps trying for its locks. At REPEATABLE READ, each commit fails all
    # transactions that wait for its lock.
    LOCK_SECONDS = 10

    def initialize
      @deadline = now + LOCK_SECONDS
      @tries = 0
      @failures = 0
    end

    def run
      @is_locking = false
      yield self
    rescue StandardError => e
      @failures += 1 unless @is_locking && now < @deadline
      raise if @failures == MAX_FAILURES || !Transaction.conflict?(e)

      @tries += 1
      sleep(rand * 0.005 * (2**[@tries, MAX_FAILURES - 1].min))
      retry
    end

    # A conflict within the block is not counted, until LOCK_SECONDS have passed.
    def locking
      @is_locking = true
      yield
      @is_locking = false
    end

    private

    def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
  end
end
