# frozen_string_literal: true

require_relative "helper"

# A queue on its own database, as Solid Queue has.
class QueueRecord < ActiveRecord::Base
  self.abstract_class = true
  establish_connection(adapter: "sqlite3", database: "queue.sqlite3")
  connection.create_table(:jobs, force: true) { |t| t.string :text }
end

class Job < QueueRecord
  def self.add_in_thread(name: nil)
    Thread.new do
      Thread.current.name = name
      Thread.current.report_on_exception = false
      yield if block_given?
      connection_pool.with_connection { create! }
    end
  end
end

class ScopeTest < TestCase
  READS = [
    "/* update */ -- delete\n (SELECT 1) union (select 2);",
    "with x as (select 'insert into', \"update\", t.delete from t) select * from x for update",
    "select $body$ ; drop table t $body$, $1, '\xFF'",
    "SET SESSION timezone TO 'UTC'",
    "begin immediate transaction"
  ].freeze
  WRITES = [
    "/* select */ UPDATE t set a = 1",
    "with x as (delete from t returning *) select * from x",
    "select '--'; truncate t",
    "select * into copy from t",
    "call pay()"
  ].freeze

  setup { Job.delete_all }

  test "a write is what is not plainly a read" do
    assert_equal(WRITES, (READS + WRITES).select { |sql| Sekali::Statement.write?(sql, "PostgreSQL") })
    assert_not Sekali::Statement.write?("# it's a read\nselect 'it\\'s no update', `delete`", "Mysql2")
  end

  test "a write to another database fails the event before it runs, even if the handler rescues that" do
    [-> { Job.create! }, -> { Job.insert_all([{ text: "mail" }]) }, -> { Job.add_in_thread.join }].each do |write|
      webhooks = handling { Entry.create! && suppress(StandardError) { write.call } }
      answer = ask(webhooks, wants_handlers: true)
      assert_equal ["failed", "add", true], [answer["result"], answer["error"]["handler"], answer["strict"]]
      assert_match "Move it to a task, or wrap it in Sekali.outside", answer["error"]["message"]
      assert_raises(RuntimeError) { deliver(webhooks, "shop", "paid", {}) }
      assert_equal [0, 0], [Entry.count, Job.count]
    end
  end

  test "outside allows such a write, and says so" do
    webhooks = handling do
      Sekali.outside { Job.create! && Job.add_in_thread.join }
      raise Sekali::Wait
    end
    assert_equal ["wait", %w[add]], ask(webhooks).values_at("result", "outside")
    assert_equal(2, Sekali.outside { Job.count })
  end

  test "outside refuses the event's own connection" do
    webhooks = handling { Sekali.outside { Entry.create! } }
    assert_match "a rollback would undo its write", ask(webhooks)["error"]["message"]
  end

  test "reads are allowed, and so are writes before and after the handlers" do
    webhooks = handlers do
      each(:add, source: "shop", types: "*", prepare: -> { Job.create! }) do |event|
        Entry.create!(text: Job.transaction { Job.count })
        event.after(:enqueue)
      end
      task(:enqueue) { |_event| Job.create! }
      after(:notify, source: "shop", types: "*") { Job.create! }
    end
    assert_equal ["done", []], ask(webhooks).values_at("result", "outside")
    assert_equal [%w[1], 3], [entries, Job.count]
  end

  test "other requests, a pool's worker and a thread that outlives its handler may write" do
    is_inside = Queue.new
    has_ended = Queue.new
    request = Job.add_in_thread { is_inside.pop }
    late = nil
    webhooks = handling do
      is_inside << true
      request.join
      Job.add_in_thread(name: "worker-1").join
      late = Job.add_in_thread { has_ended.pop }
    end
    assert_equal "done", ask(webhooks)["result"]
    has_ended << true
    late.join
    assert_equal [3, ThreadGroup::Default], [Job.count, Thread.current.group]
  end

  private

  def handling(&block) = handlers { each(:add, source: "shop", types: "*", &block) }
end
