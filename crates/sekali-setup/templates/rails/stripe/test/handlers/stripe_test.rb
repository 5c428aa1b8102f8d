# frozen_string_literal: true

require "test_helper"

class StripeTest < ActiveSupport::TestCase
  include Sekali::TestHelper

  CASES = JSON.parse(File.read(File.join(__dir__, "billing-cases.json")))

  setup { @start = ENV.fetch("BILLING_START", nil) }
  teardown { ENV["BILLING_START"] = @start }

  test "the rules" do
    CASES["rules"].each { |rule| assert_equal rule["expected"], worth(rule["state"]), rule["about"] }
  end

  test "each difference is booked once" do
    ENV["BILLING_START"] = "1000"
    customer = Customer.create!(id: "cus_1", email: "buyer@example.com")
    CASES["history"].each do |step|
      outcome = deliver(WebhookHandlers, "stripe", "sekali.customer", step["state"])
      found = [outcome.changes, "#{customer.reload.plan} #{customer.credits}", outcome.tasks.size]
      assert_equal step.values_at("changes", "account", "receipts"), found, step["about"]
    end
  end

  test "nothing runs without a start time in seconds" do
    state = CASES["history"].first["state"]
    [nil, "2027-01-01", "1798761600000"].each do |start|
      ENV["BILLING_START"] = start
      error = assert_raises(RuntimeError) { deliver(WebhookHandlers, "stripe", "sekali.customer", state) }
      assert_includes error.message, "BILLING_START"
    end
  end

  test "a purchase without a customer is rejected" do
    payload = { data: { object: { mode: "payment", payment_status: "paid", customer: nil } } }
    assert_raises(Sekali::Reject) { deliver(WebhookHandlers, "stripe", "checkout.session.completed", payload) }
  end

  private

  def worth(state)
    purchases = BillingRules.purchases_of(state, 1000).map { |one| "#{one.id} #{one.credits}#{' old' if one.is_old}" }
    [BillingRules.plan_of(state), *purchases].join(", ")
  rescue Sekali::Reject
    "rejected"
  end
end
