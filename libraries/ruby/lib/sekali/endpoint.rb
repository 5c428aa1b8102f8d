# frozen_string_literal: true

module Sekali
  # The Rack application behind Handlers.call.
  # It turns a request into a Run, and that into an answer.
  class Endpoint
    MAX_BODY_BYTES = 64 << 20
    MAX_MESSAGE_LENGTH = 1000

    def initialize(handlers)
      @handlers = handlers
    end

    def call(env)
      head, body = verify(env)
      request = Request.new(@handlers, head, body)
      answer = { key: head["key"], **handle(request), outside: request.outside }
      log(request.event, answer)
      answer.update(handlers: @handlers.handlers.map(&:to_h), strict: true) if head["wants_handlers"]
      respond(200, answer)
    rescue Protocol::Refused => e
      respond(401, { result: "refused", error: { message: e.message } })
    end

    private

    def verify(env)
      # A middleware may have read the body already.
      env["rack.input"].try(:rewind)
      body = env["rack.input"]&.read(MAX_BODY_BYTES).to_s
      signature = env["HTTP_SEKALI_SIGNATURE"].to_s
      Protocol.verify(signature, body, secrets: @handlers.secrets, destination: @handlers.destination, now: Time.now)
    end

    def respond(status, answer)
      [status, { "content-type" => "application/json" }, [JSON.generate({ sekali: Protocol::VERSION, **answer })]]
    end

    def handle(request)
      run = Run.new(request)
      outcome = run.finish
      { result: "done", **outcome.to_h, **hints(request, outcome), **results_of_action(request) }
    rescue *FAILURES => e
      progress = run.outcome.to_h.slice(:ran, :skipped, :tasks)
      { result: result_of(e, request), **progress, error: describe(e, request) }
    end

    # With these, Sekali points out a mistyped source or type.
    def hints(request, outcome)
      of_source = @handlers.handlers.select { |handler| handler.source == request.event.source }
      return { sources: @handlers.handlers.map(&:source).uniq.sort } if of_source.empty?

      outcome.ran.empty? ? { types: of_source.flat_map(&:types) } : {}
    end

    def results_of_action(request)
      case request.action
      when "inspect", "only" then { pending: request.pending_calls.map(&:task) }
      when "latest" then { withheld: request.matching.reject(&:latest?).map(&:name).presence }.compact
      else {}
      end
    end

    def result_of(error, request)
      return "wait" if error.is_a?(Wait)
      return "reject" if error.is_a?(Reject)

      report(error, request)
      # `unavailable` may pause the destination, so one busy row must not cause it.
      concerns_event = request.running || request.has_reached_tables || Transaction.contention?(error)
      concerns_event ? "failed" : "unavailable"
    end

    def log(event, answer)
      details = answer.slice(:ran, :late, :skipped, :tasks, :duplicate).compact_blank.to_json
      Rails.logger&.info("Sekali event #{event.id.inspect} of #{event.source}: #{answer[:result]} #{details}")
    end

    def report(error, request)
      event = request.event
      frames = Array(error.backtrace)
      lines = ["#{error.class}: #{text_of(error.message)}", *(Rails.backtrace_cleaner.clean(frames).presence || frames)]
      Rails.logger&.error("could not handle the event #{event.id.inspect} of #{event.source}: #{lines.join("\n")}")

      # Rails has an error reporter since 7.0.
      context = { sekali: { source: event.source, event: event.id, type: event.type, handler: request.running } }
      Rails.error.report(error, handled: false, context:) if Rails.respond_to?(:error)
    end

    def describe(error, request)
      message = text_of(error.message).truncate(MAX_MESSAGE_LENGTH)
      { handler: request.running, type: error.class.name, message:, place: place_of(error) }
    end

    # Returns the innermost line of the application's own code.
    def place_of(error)
      root = "#{Rails.root}/"
      libraries = [File.dirname(__dir__), "#{root}vendor/", *Gem.path]
      # Active Record's errors have a backtrace only as text.
      places = Array(error.backtrace).map { |frame| File.absolute_path(frame.sub(/:in .*/m, "")) }
      places = places.select { |place| File.file?(place.sub(/:\d+\z/, "")) }
      places.find { |place| place.start_with?(root) && !place.start_with?(*libraries) }&.delete_prefix(root)
    end

    # A message may quote bytes of the payload, which JSON would refuse.
    def text_of(message) = message.dup.force_encoding(Encoding::UTF_8).scrub
  end
end
