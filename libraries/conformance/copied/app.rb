# frozen_string_literal: true

# The conformance application for the files that show the smallest receiver.
# The test puts them beside it.

require_relative "../boot"
require_relative "create_sekali_tables"
require_relative "sekali_controller"

# The base of all models.
class ApplicationRecord < ActiveRecord::Base
  self.abstract_class = true
end

# ../README.md describes the handlers.
class WebhooksController < SekaliController
  each :credit, source: "shop", types: ["pay"]
  each :notify, source: "shop", types: ["pay"]
  each :record, source: "shop", types: ["invoice", "state.updated"]
  each :attach, source: "shop", types: ["invoice"]
  latest :keep, source: "shop", types: ["state.*"]
  latest :keep_plan, source: "shop", types: ["plan"] if File.exist?("with-keep-plan")

  private

  def credit(event)
    record(event)
    raise Wait, "the balance is not there yet" unless add_to_balance(event)

    pause("inside", event)
    misbehave(event)
  end

  def misbehave(event)
    case event.payload["then"]
    when "catch"
      suppress(ActiveRecord::StatementInvalid) { sql("delete from no_such_table") } if event.attempt == 1
    when "commit"
      sql("commit")
      raise "after the commit"
    when "rollback"
      sql("rollback")
      record(event)
    when "escape" then raise ActiveRecord::Rollback if event.attempt == 1
    when "fail" then raise "it is broken" if File.exist?("broken")
    when "reject" then raise Reject, "it is broken" if File.exist?("broken")
    end
  end

  def notify(event) = File.write("notified", "#{event.id}\n", mode: "a")

  def record(event) = sql("insert into ledger values (?)", event.id)

  def attach(event)
    return if add_to_balance(event)
    raise Wait, "the balance is not there yet" if event.waited < event.payload["patience"]

    pause("gave-up", event)
  end

  def keep(event)
    sql("update states set state = ? where id = ?", event.payload["state"], event.entity)
    pause("inside", event)
  end

  def add_to_balance(event)
    sql("update balances set amount = amount + ? where id = ?", event.payload["amount"], event.entity) == 1
  end

  def pause(point, event)
    hold = "hold-#{point}-#{event.id}"
    reached = "at-#{point}-#{event.id}"
    return if !File.exist?(hold) || File.exist?(reached)

    File.write(reached, "")
    sleep 0.01 while File.exist?(hold)
  end

  def sql(*statement) = ApplicationRecord.connection.update(ApplicationRecord.sanitize_sql_array(statement))
end

CreateSekaliTables.migrate(:up) unless ApplicationRecord.connection.table_exists?(:sekali_receipts)
# Rails would take only the lines below app/ for the application's own.
Rails.backtrace_cleaner.remove_silencers!
Rails.application.routes.draw { post "/sekali", to: "webhooks#create" }
serve
