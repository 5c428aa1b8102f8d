# frozen_string_literal: true

require "logger"
require "sekali/app"
require "active_record/railtie"
require "rails/generators"
require "stringio"
require "minitest/autorun"

ENV["DATABASE_URL"] = "sqlite3:test.sqlite3"
LOG = StringIO.new

class Application < Rails::Application
  config.load_defaults Rails::VERSION::STRING.to_f
  config.root = Dir.pwd
  config.eager_load = false
  config.secret_key_base = "fake-key"
  config.logger = Logger.new(LOG, level: :error)
  config.log_level = :error
end

Rails.application.initialize!
Rails.application.load_generators
Rails::Generators.invoke("sekali:install", ["--quiet"], behavior: :invoke, destination_root: Rails.root)
require Rails.root.glob("db/migrate/*.rb").first.to_s
ActiveRecord::Migration.verbose = false
CreateSekaliTables.migrate(:up)
ActiveRecord::Base.connection.create_table(:entries) { |t| t.string :text }

class Entry < ActiveRecord::Base
  cattr_accessor :committed, default: []
  before_commit { raise ActiveRecord::Rollback if text == "refused" }
  after_commit { text == "deadlock" ? raise(ActiveRecord::Deadlocked) : committed << text }
end

class TestCase < ActiveSupport::TestCase
  include Sekali::TestHelper

  SECRET = "fake-app-secret"

  setup do
    %w[entries sekali_receipts sekali_positions].each { |table| connection.execute("delete from #{table}") }
    Entry.committed = []
  end

  private

  def connection = ActiveRecord::Base.connection

  def entries = Entry.order(:id).pluck(:text)

  def handlers(&block)
    Class.new(Sekali::Handlers, &block).tap { |webhooks| webhooks.secret = SECRET }
  end

  # Returns the answer to a signed request for an event of the source "shop".
  def ask(webhooks, payload = {}, **fields)
    signature, body = signed(payload, **fields)
    _, _, answer = webhooks.call("rack.input" => StringIO.new(body), "HTTP_SEKALI_SIGNATURE" => signature)
    JSON.parse(answer.join)
  end

  def signed(payload, secret: SECRET, **fields)
    text = JSON.generate(payload)
    head = Sekali::TestHelper.head("shop", "paid", text, Sekali::TestHelper::DEFAULTS)
    body = "#{JSON.generate(head.merge('sekali' => fields[:action] ? 2 : 1, **fields.stringify_keys))}\n#{text}"
    now = Time.now.to_i
    ["t=#{now},v1=#{OpenSSL::HMAC.hexdigest('SHA256', secret, "sekali-app-v1\n#{now}\n#{body}")}", body]
  end
end
