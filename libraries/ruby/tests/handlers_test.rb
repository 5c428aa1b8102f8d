# frozen_string_literal: true

require_relative "helper"

class HandlersTest < TestCase
  test "deliver knows duplicates, late events and skipped handlers" do
    webhooks = handlers do
      each(:add, source: "shop", types: "pa*") { |event| Entry.create!(text: event.payload[:text]) }
      latest(:keep, source: "shop", types: "paid") { nil }
      after(:notify, source: "shop", types: "paid", when: -> { false }) { raise }
    end
    first = deliver(webhooks, "shop", "paid", { text: "new" }, version: 2)
    assert_equal [%w[add keep], %w[notify]], [first.ran, first.skipped]
    again = deliver(webhooks, "shop", "paid", { text: "new" }, version: 2)
    assert_equal [true, []], [again.duplicate?, again.ran]
    assert_equal %w[keep], deliver(webhooks, "shop", "paid", { text: "old" }, version: 1).late
    assert_equal %w[new old], entries
    assert_raises(ArgumentError) { deliver(webhooks, "shoq", "paid", {}) }
  end

  test "deliver works within a test's transaction, and raises what a handler raises" do
    webhooks = handlers do
      each :add, source: "shop", types: "*" do |event|
        Entry.create!(text: event.headers["x-topic"])
        raise Sekali::Wait, "not yet" if event.waited < 1.hour
      end
    end
    Entry.transaction(joinable: false) do
      assert_raises(Sekali::Wait) { deliver(webhooks, "shop", "paid", {}) }
      deliver(webhooks, "shop", "paid", {}, waited: 1.hour, headers: { "X-Topic" => "paid" })
      assert_equal %w[paid], entries
      raise ActiveRecord::Rollback
    end
    assert_empty entries
  end

  test "a request within an open transaction runs nothing" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { Entry.create! } }
    assert_equal "unavailable", Entry.transaction { ask(webhooks) }["result"]
    assert_empty entries
  end

  test "return commits, and after_commit waits for the event's commit" do
    webhooks = handlers do
      each :add, source: "shop", types: "*" do
        Entry.create!(text: "first")
        return Entry.create!(text: "second") if Entry.committed.empty?

        raise "after_commit has run too early"
      end
    end
    assert_equal "done", ask(webhooks)["result"]
    assert_equal %w[first second], Entry.committed
  end

  test "no way out of a handler commits a part of it" do
    [-> { throw :out }, -> { raise ActiveRecord::Rollback }, -> { raise NotImplementedError }].each do |way_out|
      webhooks = handlers { each(:add, source: "shop", types: "*") { Entry.create! && way_out.call } }
      answer = catch(:out) { ask(webhooks) }
      assert_equal %w[failed add], [answer["result"], answer["error"]["handler"]]
      assert_empty entries
    end
  end

  test "a callback that rolls back or fails is never called done" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { |event| Entry.create!(text: event.payload[:text]) } }
    assert_match "before_commit", ask(webhooks, { text: "refused" })["error"]["message"]
    assert_equal "ActiveRecord::Deadlocked", ask(webhooks, { text: "deadlock" })["error"]["type"]
    assert_equal %w[deadlock], entries
  end

  test "prepare sees nothing that was read before its lock was watched" do
    webhooks = handlers do
      lock = -> { Entry.count.tap { Entry.connection.raw_connection.execute("insert into entries default values") } }
      each(:add, source: "shop", types: "*", lock:, prepare: -> { Entry.count }) do |_event, count|
        Entry.create!(text: "after #{count}")
      end
    end
    Entry.cache { ask(webhooks) }
    assert_equal [nil, "after 1"], entries
  end

  test "a handler sees nothing that was read before its lock" do
    webhooks = handlers do
      define_method(:count) { @count ||= Entry.count }
      # Another event commits after this one has chosen its lock.
      lock = -> { count.tap { Entry.connection.raw_connection.execute("insert into entries (text) values ('other')") } }
      each(:add, source: "shop", types: "*", lock:) { Entry.create!(text: "after #{count}") }
    end
    Entry.cache { ask(webhooks) }
    assert_equal ["other", "after 1"], entries
  end

  test "an error has its place, and reaches the log and the error reporter" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { raise KeyError, "no \xFF".b } }
    reports = with_reporter { assert_equal error_at(__LINE__ - 1), ask(webhooks, id: "evt_1")["error"] }
    assert_equal [[KeyError, { source: "shop", event: "evt_1", type: "paid", handler: "add" }]], reports
    assert_includes LOG.string, "could not handle the event \"evt_1\" of shop: KeyError"

    waiting = handlers { each(:add, source: "shop", types: "*") { raise Sekali::Wait } }
    assert_empty(with_reporter { ask(waiting) })
  end

  test "a database error has its place too" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { Entry.connection.execute("wrong") } }
    assert_equal "handlers_test.rb:#{__LINE__ - 1}", ask(webhooks)["error"]["place"]
  end

  test "missing tables are not the event's fault" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { nil } }
    connection.rename_table(:sekali_receipts, :away)
    assert_equal "unavailable", ask(webhooks)["result"]
  ensure
    connection.rename_table(:away, :sekali_receipts)
  end

  test "a record is no key for a lock, unless the event is a duplicate" do
    key = 7
    webhooks = handlers { each(:add, source: "shop", types: "*", lock: -> { key }) { nil } }
    ask(webhooks, { n: 1 })
    key = Entry.new
    assert ask(webhooks, { n: 1 })["duplicate"]
    assert_match "lock: must return an integer or a string", ask(webhooks, { n: 2 })["error"]["message"]
  end

  test "by orders each entity by its versions, too" do
    webhooks = handlers { latest(:keep, source: "shop", types: "*", by: -> { "ann" }) { nil } }
    late = [["sub_1", 2, 0], ["sub_2", 1, 3], ["sub_1", 1, 5]].map do |entity, version, minute|
      deliver(webhooks, "shop", "paid", { minute: }, entity:, version:, time: Time.utc(2026, 1, 1, 10, minute)).late
    end
    assert_equal [[], [], %w[keep]], late
  end

  test "unclear registrations fail when the class is loaded" do
    {
      "named one" => [{}, { name: :one }], "need a group:" => [{}, { group: "a" }],
      "both need a by:" => [{ group: "a" }, { group: "a", by: :id }], "Unknown key: :if" => [{ if: :paid? }],
      "must be a lambda" => [{ when: false }], "needs a source and a type" => [{ types: [] }]
    }.each do |message, registrations|
      assert_match message, assert_raises(ArgumentError) { register(registrations) }.message
    end
  end

  private

  def register(registrations)
    handlers do
      registrations.zip(%i[one two]) do |options, name|
        latest(options.fetch(:name, name), source: "shop", types: "*", **options.except(:name)) { nil }
      end
    end
  end

  def error_at(line)
    { "handler" => "add", "type" => "KeyError", "message" => "no \uFFFD", "place" => "handlers_test.rb:#{line}" }
  end

  # Rails 6.1 has no reporter, so it gets one that passes everything on.
  def with_reporter
    reports = []
    subscriber = Object.new
    subscriber.define_singleton_method(:report) { |error, context:, **| reports << [error.class, context[:sekali]] }
    has_reporter = Rails.respond_to?(:error)
    has_reporter ? Rails.error.subscribe(subscriber) : Rails.define_singleton_method(:error) { subscriber }
    yield
    reports.dup
  ensure
    Rails.singleton_class.remove_method(:error) unless has_reporter
  end
end
