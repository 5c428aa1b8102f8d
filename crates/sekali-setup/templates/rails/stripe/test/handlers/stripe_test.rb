# frozen_string_literal: true

require "test_helper"

class StripeTest < ActiveSupport::TestCase
  include Sekali::TestHelper

  setup { @customer = Customer.create!(id: "cus_1", email: "buyer@example.com") }

  test "the end of an old subscription leaves the plan of the new one" do
    assert_equal "pro", subscribe("sub_old", "price_Pro", "active")
    assert_equal "pro", subscribe("sub_new", "price_Basic", "active")
    assert_equal "basic", subscribe("sub_old", "price_Pro", "canceled")
    assert_raises(Sekali::Wait) { subscribe("sub_other", "price_Pro", "active", customer: "cus_unknown") }
  end

  test "only a paid pack counts, and only once" do
    assert_equal [0, []], check_out("completed", "cs_1", "paid", mode: "subscription")
    assert_equal [0, []], check_out("completed", "cs_2", "unpaid")
    assert_equal [0, []], check_out("completed", "cs_3", "no_payment_required")
    assert_equal [0, []], check_out("completed", "cs_4", "paid", amount_total: 0)
    assert_equal [100, ["send_receipt"]], check_out("async_payment_succeeded", "cs_2", "paid")
    assert_equal [100, []], check_out("completed", "cs_2", "paid")
  end

  private

  # Mirrors a subscription as Sekali would, delivers its event, and returns the customer's plan.
  def subscribe(id, price, status, customer: "cus_1")
    object = { id:, customer:, status:, created: 1, items: { data: [{ price: { id: price } }] } }
    StripeSubscription.find_or_initialize_by(id:).update!(customer:, data: object)
    deliver(WebhookHandlers, "stripe", "customer.subscription.updated", { data: { object: } }, entity: id)
    @customer.reload.plan
  end

  # Delivers a Checkout Session, and returns the customer's credits and the tasks that ran.
  def check_out(type, id, payment_status, mode: "payment", amount_total: 500)
    object = { id:, customer: "cus_1", mode:, payment_status:, amount_total: }
    outcome = deliver(WebhookHandlers, "stripe", "checkout.session.#{type}", { data: { object: } })
    [@customer.reload.credits, outcome.tasks]
  end
end
