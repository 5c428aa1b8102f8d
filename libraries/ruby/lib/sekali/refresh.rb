# frozen_string_literal: true

module Sekali
  # One call of Handlers.refresh.
  class Refresh
    DEFAULT_SECONDS = 10

    def initialize(handlers, source, customer)
      @handlers = handlers
      @source = source
      @customer = customer
    end

    def call(tenant:, seconds:)
      state_request = StateRequest.new(@handlers, @source, @customer, tenant:, seconds:)
      # With automatic role switching, a page that is read with GET may not write.
      ActiveRecord::Base.connected_to(role: writing_role) do
        check_caller
        @request = Request.new(@handlers, *state_request.fetch, is_test: in_test?)
        Run.new(@request).finish.changes || []
      end
    rescue *FAILURES => e
      raise RefreshError, "could not refresh #{@customer} of #{@source}: #{describe(e)}"
    end

    private

    def check_caller
      has_handler = @handlers.handlers.any? { |handler| handler.handles?(@source, Protocol::STATE_TYPE) }
      raise "this source has no handler for #{Protocol::STATE_TYPE}" unless has_handler
      raise "it was called in a handler, whose transaction it could wait for; call it in a task" if Scope.current
      return if in_test? || !pool.with_connection(&:transaction_open?)

      raise "it was called in a transaction, whose rollback would undo its work; commit first, or use after_commit"
    end

    # Rails wraps each test in a transaction that the application's own cannot join.
    def in_test?
      Rails.env.test? && pool.with_connection { |one| one.transaction_open? && !one.current_transaction.joinable? }
    end

    def pool = (@handlers.record_class || ActiveRecord::Base).connection_pool

    # Rails 7 has moved this setting.
    def writing_role = ActiveRecord.try(:writing_role) || ActiveRecord::Base.writing_role

    def describe(error)
      message = error.message.dup.force_encoding(Encoding::UTF_8).scrub
      return message unless @request

      "#{@request.running || 'the transaction'} raised #{error.class}: #{message}. Sekali sends the state again"
    end
  end
end
