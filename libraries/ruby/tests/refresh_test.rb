# frozen_string_literal: true

require_relative "helper"
require "minitest/mock"
require "socket"

class RefreshTest < TestCase
  STATE = { type: "sekali.customer", customer: "cus_1", key: "cus_1" }.freeze
  WRONG = { "other" => { customer: "cus_1" }, "event" => { type: "paid" }, "source" => { source: "other" } }.freeze
  FAULTS = {
    "down" => [502, '{"message": "the provider failed"}'],
    "old" => [404, '{"message": "There is no such source."}'],
    "moved" => [307, "", "Location: /refresh/elsewhere\r\n"]
  }.freeze

  setup do
    @asked = []
    @server = TCPServer.new("127.0.0.1", 0)
    @url = "http://127.0.0.1:#{@server.addr[1]}/base/"
    @thread = Thread.new { loop { serve(@server.accept) } }
  end

  teardown do
    @thread.kill.join
    @server.close
  end

  test "the state runs once, and its copy has the same changes" do
    webhooks = deriving { [Entry.create!(text: "pro").text] }
    webhooks.secret = ["fake-newer-secret", SECRET]
    webhooks.destination = "test"
    assert_equal %w[pro], webhooks.refresh(:shop, "cus_1", tenant: "acct_1", timeout: 30.seconds)
    question = { source: "shop", customer: "cus_1", tenant: "acct_1", timeout_ms: 30_000, destination: "test" }
    assert_equal [["/base/refresh/shop", question]] * 2, @asked
    copy = ask(webhooks, **STATE)
    assert_equal [true, %w[pro], %w[pro]], [copy["duplicate"], changes_in(copy), entries]
  end

  test "a state may have megabytes" do
    assert_equal [(5 << 20).to_s], deriving { |event| [event.payload[:note].size.to_s] }.refresh("shop", "large")
  end

  test "any other answer runs nothing" do
    {
      "down" => "could not refresh down of shop: Sekali answered 502: the provider failed",
      "old" => "upgrade Sekali", "moved" => "answered 307", "unsigned" => "it is not signed",
      "altered" => "the signature is wrong", **WRONG.transform_values { "not the state of this customer" }
    }.each do |customer, problem|
      assert_fails(problem) { deriving { Entry.create! }.refresh("shop", customer) }
      assert_equal [1, []], [@asked.slice!(0..).size, entries]
    end
  end

  test "Sekali hangs up, or its answer trickles" do
    assert_fails("Sekali cannot be reached") { deriving { [] }.refresh("shop", "hangup") }
    assert_fails("did not answer within 0.3 s") { deriving { [] }.refresh("shop", "slow", timeout: 0.3) }
  end

  test "a failed handler leaves the work to the copy" do
    [Sekali::Wait, Sekali::Reject, NotImplementedError].each do |kind|
      error = assert_fails("derive raised #{kind}") { deriving { raise kind }.refresh("shop", "cus_1") }
      assert_kind_of kind, error.cause
    end
    assert_not ask(deriving { [] }, **STATE)["duplicate"]
  end

  test "a wrong call asks nothing" do
    webhooks = deriving { Sekali.outside { self.class.refresh("shop", "cus_1") } }
    assert_fails("provider's id") { webhooks.refresh("shop", "") }
    assert_fails("at most 60 seconds") { webhooks.refresh("shop", "cus_1", timeout: 10_000) }
    assert_fails("no handler for sekali.customer") { webhooks.refresh("shoq", "cus_1") }
    assert_fails("in a handler") { deliver(webhooks, "shop", "sekali.customer", { customer: { id: "cus_1" } }) }
    assert_fails("in a transaction") { Entry.transaction { webhooks.refresh("shop", "cus_1") } }
    { "" => "`url` is not set", "sekali:8686" => "must begin with http" }.each do |url, problem|
      webhooks.url = url
      assert_fails(problem) { webhooks.refresh("shop", "cus_1") }
    end
    assert_empty @asked
  end

  test "the transaction of a test is told from that of the application" do
    webhooks = deriving { %w[changed] }
    Entry.transaction(joinable: false) do
      Rails.env.stub(:test?, false) { assert_fails("in a transaction") { webhooks.refresh("shop", "cus_1") } }
      Rails.env.stub(:test?, true) do
        assert_fails("in a transaction") { Entry.transaction { webhooks.refresh("shop", "cus_1") } }
        assert_equal %w[changed], webhooks.refresh("shop", "cus_1")
      end
    end
  end

  test "a page may be read-only, and may have cached an older row" do
    webhooks = deriving { [Entry.create!(text: "found #{Entry.count}").text] }
    Rails.application.executor.wrap do
      assert_equal 0, Entry.count
      connection.raw_connection.execute("insert into entries (text) values ('of another process')")
      changes = ActiveRecord::Base.while_preventing_writes { webhooks.refresh("shop", "cus_1") }
      assert_equal [["found 1"], 2], [changes, Entry.count]
    end
  end

  test "only an array of strings is reported" do
    values = [nil, Entry.new, Entry.all, [Entry.new], { email: "a@example.com" }, "x" * 70_000]
    values.product([false, true]) do |value, wants|
      answer = ask(deriving { value }, **STATE, action: "rollback", wants_response: wants)
      assert_equal ["done", nil], answer.values_at("result", "response")
    end
  end

  test "a long list is cut, and a preview stores nothing" do
    answer = ask(deriving { ["\xff".b, *["😀" * 999] * 998] }, **STATE, action: "rollback")
    assert_equal ["\ufffd", *["😀" * 200] * 48, "and 950 more"], changes_in(answer)
    assert_equal 0, connection.select_value("select count(*) from sekali_receipts")
  end

  test "deliver takes each state as a new read of its customer" do
    webhooks = deriving { |event| [event.entity] }
    webhooks.each(:other, source: "shop", types: "*") { ["a@example.com"] }
    2.times do
      outcome = deliver(webhooks, "shop", "sekali.customer", { customer: { id: "cus_7" } })
      assert_equal [false, %w[cus_7]], [outcome.duplicate?, outcome.changes]
    end
  end

  private

  def deriving(&block)
    handlers { latest(:derive, source: "shop", types: "sekali.customer", &block) }.tap { |one| one.url = @url }
  end

  def changes_in(answer) = JSON.parse(answer["response"]["body"].unpack1("m"))

  def assert_fails(problem, &block)
    assert_raises(Sekali::RefreshError, &block).tap { |error| assert_match problem, error.message }
  end

  # Stands in for Sekali. The customer's id chooses a fault.
  def serve(client)
    head = client.gets("\r\n\r\n").to_s
    body = client.read(head[/^content-length: (\d+)/i, 1].to_i)
    loop { client.write("x") && sleep(0.01) } if body.include?("slow")
    return if body.match?(/\A\z|hangup/)

    @asked << [head.split[1], JSON.parse(body, symbolize_names: true)]
    given = head[/^sekali-signature: (\S+)/i, 1]
    is_signed = given == Sekali::StateRequest.sign(SECRET, body, given[2..].to_i)
    write(client, *(is_signed ? answer_to(**@asked.last.last) : [401, ""]))
  rescue SystemCallError
    nil
  ensure
    client.close
  end

  def answer_to(customer:, tenant: "", **)
    payload = { note: customer == "large" ? "x" * (5 << 20) : "" }
    signature, state = signed(payload, **STATE, key: customer, customer:, tenant:, **WRONG.fetch(customer, {}))
    header = customer == "unsigned" ? "" : "Sekali-Signature: #{signature}\r\n"
    FAULTS.fetch(customer) { [200, customer == "altered" ? "#{state} " : state, header] }
  end

  def write(client, status, body, headers = "")
    client.write("HTTP/1.1 #{status} \r\nContent-Length: #{body.bytesize}\r\n#{headers}\r\n#{body}")
  end
end
