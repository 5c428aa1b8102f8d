# frozen_string_literal: true

# From a customer's subscriptions to a plan. It reads no database, so it is easy to test.
module Plan
  PLANS = { "price_Pro" => "pro", "price_Basic" => "basic" }.freeze # your prices, the best plan first
  IN_FORCE = %w[trialing active past_due].freeze # past_due: Stripe still retries the payment

  # @param subscriptions [Array<Hash>] as Stripe sends them
  # @return [Array] the best plan in force, and the newest subscription that pays for it
  def self.of(subscriptions)
    in_force = subscriptions.select { |subscription| IN_FORCE.include?(subscription["status"]) }
    unknown = in_force.find { |subscription| !prices_of(subscription).intersect?(PLANS.keys) }
    raise Sekali::Reject, "add one of #{prices_of(unknown)} to PLANS" if unknown

    PLANS.each do |price, plan|
      paying = in_force.select { |subscription| prices_of(subscription).include?(price) }
      return [plan, paying.max_by { |subscription| subscription.values_at("created", "id") }] if paying.any?
    end
    ["free", nil]
  end

  # @param subscription [Hash]
  # @return [Array<String>]
  def self.prices_of(subscription) = subscription["items"]["data"].map { |item| item["price"]["id"] }
end
