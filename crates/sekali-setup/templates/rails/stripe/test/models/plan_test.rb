# frozen_string_literal: true

require "test_helper"

class PlanTest < ActiveSupport::TestCase
  test "the best subscription in force decides" do
    pro = subscription("price_Pro", "active", 1)
    basic = subscription("price_Basic", "trialing", 2)
    assert_equal ["pro", pro], Plan.of([pro, basic])
    assert_equal ["basic", basic], Plan.of([subscription("price_Pro", "canceled"), basic])
    assert_equal ["free", nil], Plan.of([subscription("price_Basic", "unpaid")])
  end

  test "an unknown price is rejected while it is in force" do
    assert_raises(Sekali::Reject) { Plan.of([subscription("price_Unknown", "active")]) }
    assert_equal ["free", nil], Plan.of([subscription("price_Unknown", "canceled")])
  end

  private

  def subscription(price, status, created = 1)
    { id: "sub_#{created}", status:, created:, items: { data: [{ price: { id: price } }] } }.deep_stringify_keys
  end
end
