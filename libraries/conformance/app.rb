# frozen_string_literal: true

# The conformance application in Rails. README.md describes it.

require "logger"
require "sekali/app"
require_relative "boot"

# Its callback writes, and then fails.
class Balance < ActiveRecord::Base
  after_commit do
    update_column(:amount, 12)
    raise "the callback has failed"
  end
end

# Blocks, lambdas and names of methods are mixed on purpose.
class Webhooks < Sekali::Handlers
  self.once_table = "webhook_once"

  %w[shop sync].each do |source|
    each :credit, source:, types: "pay", prepare: :prepare do |event|
      record(event)
      raise Wait, "the balance is not there yet" unless add_to_balance(event.entity, event.payload[:amount])

      pause("inside", event)
      misbehave(event)
    end

    is_wanted = ->(event) { event.payload[:state] != "ignored" }
    latest :keep, source:, types: "state.*", group: "state", when: is_wanted, prepare: :prepare do |event|
      write_state(event.entity, event.payload[:state])
      call_mail(event, :mails)
      pause("inside", event)
    end

    latest :keep_plan, source:, types: "plan", group: "plan", by: :owner, prepare: :prepare do |event|
      write_state(owner(event), event.payload[:state])
    end

    after :notify, source:, types: "pay" do |event|
      pause("after", event)
      raise IOError, "no mail today" if File.exist?("broken-after")

      append("notified", event.id)
    end

    each :save, source:, types: "save", lock: :owner unless File.exist?("without-save")

    if File.exist?("with-bonus")
      each :bonus, source:, types: "save", lock: ->(event) { event.payload[:second_owner] } do |event|
        sql("insert into ledger values (?)", "bonus #{event.id}")
        pause("bonus", event)
        call_mail(event, :bonus_mails)
      end
    end

    each :record, source:, types: "invoice"

    each :attach, source:, types: "invoice" do |event|
      return if add_to_balance(event.entity, event.payload[:amount])
      raise Wait, "the balance is not there yet" if event.waited < event.payload[:patience]

      pause("gave-up", event)
    end

    each :refresh, source:, types: "refresh", lock: :owner, prepare: :fetch_remote do |event, state|
      pause("inside", event)
      write_state(owner(event), state)
      record(event)
    end

    each :add, source:, types: "add", prepare: :fetch_remote
  end

  latest :derive, source: "shop", types: "sekali.customer", group: "account" do |event|
    id, name = event.payload[:customer].values_at(:id, :name)
    raise "it is broken" if File.exist?("broken")

    sql("insert into ledger values (?)", id)
    return [] if sql("update states set state = ? where id = ? and state <> ?", name, id, name).zero?

    event.after(:mail, name)
    ["name: #{name}"]
  end

  unless File.exist?("without-mail")
    task :mail do |event, text|
      pause("task", event)
      raise IOError, "no mail today" if File.exist?("broken-task") && text != "safe"

      append("mailed", "#{event.id} #{text} #{event.key}")
    end
  end

  private

  def prepare(event) = pause("prepare", event)

  def owner(event) = event.payload[:owner]

  def record(event) = sql("insert into ledger values (?)", event.id)

  def save(event)
    amount = balance_of(event.entity)
    pause("inside", event)
    sql("update balances set amount = ? where id = ?", amount + event.payload[:amount], event.entity)
    record(event)
    call_mail(event, :mails)
    case event.payload[:then]
    when "undo" then undo { event.after(:mail, "undone") }
    when "beside" then suppress(StandardError) { write_beside(event) }
    when "outside" then Sekali.outside { write_beside(event) }
    end
    raise "it is broken" if File.exist?("broken")
  end

  def add(event)
    sql("insert into balances values (?, 0)", owner(event)) if event.payload[:then] == "open"
    amount = balance_of(owner(event)) or raise Wait, "the balance is not there yet"
    pause("inside", event)
    sql("update balances set amount = ? where id = ?", amount + event.payload[:amount], owner(event))
  end

  def balance_of(id) = connection.select_value("select amount from balances where id = #{connection.quote(id)}")

  def undo
    ActiveRecord::Base.transaction(requires_new: true) do
      yield
      raise ActiveRecord::Rollback
    end
  end

  # Another thread has another connection.
  def write_beside(event)
    pool = ActiveRecord::Base.connection_pool
    Thread.new { pool.with_connection { sql("insert into ledger values (?)", "beside #{event.id}") } }.join
  end

  def misbehave(event)
    case event.payload[:then]
    when "catch" then suppress(StandardError) { sql("delete from no_such_table") } if event.attempt == 1
    when /^cross/ then cross(event)
    when "callback" then Balance.find(event.entity).update!(amount: 11)
    when "commit", "rollback" then end_transaction(event)
    when "escape" then raise ActiveRecord::Rollback if event.attempt == 1
    when "fail", "reject" then break_down(event)
    end
  end

  def cross(event)
    has_savepoint = event.payload[:then] == "cross and catch in a savepoint"
    ActiveRecord::Base.transaction(requires_new: has_savepoint) { add_to_balance(event.payload[:other], 1) }
  rescue StandardError
    raise if event.payload[:then] == "cross"

    suppress(StandardError) { record(event) }
    # With a savepoint, Rails 7 and PostgreSQL could go on. No version may keep that write alone.
    raise "it has met a deadlock" if has_savepoint
  end

  def end_transaction(event)
    connection.execute(event.payload[:then])
    raise "after the commit" if event.payload[:then] == "commit"

    record(event)
  end

  def break_down(event)
    raise event.payload[:then] == "fail" ? RuntimeError : Reject, "it is broken" if File.exist?("broken")
  end

  def fetch_remote(event)
    state = File.read("remote-#{owner(event)}")
    append("prepared", event.id)
    pause("fetch#{File.readlines('prepared', chomp: true).count(event.id)}", event)
    state
  end

  def call_mail(event, field) = event.payload[field]&.each { |text| event.after(:mail, text) }

  def add_to_balance(id, amount) = sql("update balances set amount = amount + ? where id = ?", amount, id) == 1

  def write_state(id, state) = sql("update states set state = ? where id = ?", state, id)

  def pause(point, event)
    hold = "hold-#{point}-#{event.id}"
    reached = "at-#{point}-#{event.id}"
    return if !File.exist?(hold) || File.exist?(reached)

    File.write(reached, "")
    sleep 0.01 while File.exist?(hold)
  end

  def append(file, line) = File.write(file, "#{line}\n", mode: "a")

  def sql(*statement) = connection.update(ActiveRecord::Base.sanitize_sql_array(statement))

  def connection = ActiveRecord::Base.connection
end

# The page after Checkout.
class CheckoutsController < ActionController::Base
  def show
    render plain: Webhooks.refresh("shop", params[:id], timeout: 60).join("; ")
  rescue Sekali::RefreshError => e
    render plain: e.message
  end
end

unless File.exist?("db/migrate")
  require "rails/generators"
  Rails.application.load_generators
  Rails::Generators.invoke("sekali:install", [], behavior: :invoke, destination_root: Rails.root)
  require Rails.root.glob("db/migrate/*.rb").first.to_s
  CreateSekaliTables.migrate(:up)
end

Rails.application.routes.draw do
  mount Webhooks, at: "/sekali"
  get "/checkout/:id", to: "checkouts#show"
end
serve
