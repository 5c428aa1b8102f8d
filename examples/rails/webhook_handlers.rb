# frozen_string_literal: true

# Keeps the plan and the credits of each account.
class WebhookHandlers < Sekali::Handlers
  # This also creates the account, because account.updated may be the only event that it gets.
  latest :keep_plan, source: "gateway", types: "account.*" do |event|
    account = Account.create_with(credits: 0).find_or_initialize_by(code: event.entity)
    account.update!(plan: event.payload.fetch(:plan))
  end

  each :add_credits, source: "gateway", types: "credits.bought" do |event|
    account = Account.find_by(code: event.entity)
    raise Wait, "the account is not there yet" if account.nil? && event.waited < 1.hour
    raise Reject, "the account has not come within an hour" if account.nil?

    # Two events can report one purchase, so it is recorded under its own id.
    code = event.payload.fetch(:purchase)
    return if Purchase.exists?(code:)

    Purchase.create!(code:)
    # This adds in SQL: your other code may spend credits at the same time.
    account.increment!(:credits, event.payload.fetch(:credits))
  end
end
