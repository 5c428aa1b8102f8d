# frozen_string_literal: true

require_relative "helper"
require "rake"

class TasksTest < TestCase
  Rails.application.load_tasks

  test "a task gets equal copies of its arguments" do
    got = nil
    arguments = [nil, true, "é \u0000 ? '", 2**70, 1.5, 1e25, BigDecimal("19.99"), [{ "a" => [1] }]]
    webhooks = handlers do
      each(:add, source: "shop", types: "*") { |event| event.after(:mail, *arguments, to: "ann") }
      task(:mail) { |_event, *rest| got = rest }
    end
    assert_equal %w[mail], deliver(webhooks, "shop", "paid", {}).tasks
    assert_equal "ann", got.pop[:to]
    assert_equal [arguments, arguments.map(&:class)], [got, got.map(&:class)]
  end

  test "a task takes keyword arguments" do
    got = nil
    webhooks = handlers do
      each(:add, source: "shop", types: "*") { |event| event.after(:mail, 1, **event.payload) }
      task(:mail) { |_event, number, to:, copies: []| got = [number, to[:name], copies] }
    end
    deliver(webhooks, "shop", "paid", { to: { name: "ann" } })
    assert_equal [1, "ann", []], got
    [{ copies: [] }, { to: {}, from: "bob" }].each do |keywords|
      assert_match "cannot take", assert_raises(ArgumentError) { deliver(webhooks, "shop", "paid", keywords) }.message
    end
  end

  test "a call that cannot be stored fails the event, even if the handler rescues the error" do
    {
      [:mail, Entry.new] => "has no Entry", [:mail] => "cannot take", [:mail, 1, 2] => "cannot take",
      [:post, 1] => "post is not one", [:mail, Float::NAN] => "NaN"
    }.each do |call, message|
      webhooks = handlers do
        each :add, source: "shop", types: "*" do |event|
          Entry.create!
          suppress(StandardError) { event.after(*call) }
        end
        task(:mail) { |_event, _to| nil }
      end
      assert_match message, ask(webhooks)["error"]["message"]
      assert_empty entries
    end
  end

  test "a call is made only while its handler runs" do
    kept = nil
    webhooks = handlers do
      each(:add, source: "shop", types: "*") { |event| kept = event }
      after(:notify, source: "shop", types: "*") { |event| event.after(:mail) }
      task(:mail) { |_event| nil }
    end
    assert_match "only in an each or latest handler", ask(webhooks)["error"]["message"]
    assert_match "only while its handler runs", assert_raises(RuntimeError) { kept.after(:mail) }.message
  end

  test "prune deletes only the locks without a token" do
    rows = Array.new(600) { |id| "('#{id}', '', '', '', '')" }
    rows.push("('lock', 'token', '', '', '')", "('position', '', 'entity', '1', '1')")
    connection.execute("insert into sekali_positions values #{rows.join(', ')}")
    rake("sekali:prune")
    assert_equal %w[lock position], connection.select_values("select id from sekali_positions order by id")
  end

  test "pending calls are listed, survive a prune, and can be dropped" do
    webhooks = handlers do
      each(:add, source: "shop", types: "*") { |event| event.after(:mail, "private") }
      task(:mail) { |_event, _to| raise IOError }
    end
    assert_equal "failed", ask(webhooks, id: "evt\e[31m")["result"]
    assert_equal %w[mail], ask(webhooks, action: "inspect")["pending"]
    assert_match(/\AID +TASK +SOURCE +EVENT +SINCE\n\w+  mail  shop    evt\\e\[31m  20\S+Z\n\z/, rake("sekali:tasks"))
    assert_match "is not registered", ask(handlers { nil })["error"]["message"]

    assert_equal "receipts deleted: 0\n", rake("sekali:prune")
    connection.execute("update sekali_receipts set created_at = created_at - 2 * 86400")
    assert_raises(SystemExit) { rake("sekali:prune", "DAYS" => "0") }
    assert_equal "receipts deleted: 1\n", rake("sekali:prune", "DAYS" => "1")

    assert_raises(SystemExit) { rake("sekali:tasks", "DROP" => "post") }
    assert_equal "calls dropped: 1\n", rake("sekali:tasks", "DROP" => "mail")
    assert_equal "no call is pending\n", rake("sekali:tasks")
    assert_equal "done", ask(webhooks)["result"]
  end

  test "the generator leaves an existing migration alone" do
    files = -> { Rails.root.glob("db/migrate/*").map { |file| [file, file.read] } }
    files.call.each { |file, text| file.write("#{text}# copied by hand\n") }
    before = files.call
    printed, = capture_io { Rails::Generators.invoke("sekali:install", [], destination_root: Rails.root) }
    assert_match(%r{exist.*db/migrate/\d+_create_sekali_tables.rb}, printed)
    assert_equal before, files.call
  end

  private

  def rake(task, variables = {})
    ENV.update(variables)
    capture_io { Rake::Task[task].execute }.first
  ensure
    variables.each_key { |name| ENV.delete(name) }
  end
end
