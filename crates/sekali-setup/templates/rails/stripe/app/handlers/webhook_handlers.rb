# frozen_string_literal: true

# Sekali calls these for each webhook. They get its secret from the variable SEKALI_APP_SECRET.
class WebhookHandlers < Sekali::Handlers
  PACK = 100 # the credits for a one-time payment. Refunds are left to you
  CHECKOUT = %w[checkout.session.completed checkout.session.async_payment_succeeded].freeze
  CUSTOMER = %w[customer.created customer.updated].freeze

  # An old subscription may end after a new one began, so the plan is derived from all of them.
  # Imports call this too, and would drop a task, so it schedules none.
  latest :derive_plan, source: "stripe", types: "customer.subscription.*", group: "subscription" do |event|
    subscriptions = StripeSubscription.where(customer: customer_id(event)).map(&:data)
    raise Reject, "the mirror lacks this subscription; does Sekali write to this database?" if subscriptions.empty?

    plan, subscription = Plan.of(subscriptions)
    customer = Customer.find_by(id: customer_id(event))
    customer&.update!(plan:, subscription_id: subscription&.fetch("id"))
    is_owed = subscription && customer.nil?
    raise Wait, "#{customer_id(event)} is not linked to a user yet" if is_owed && event.waited < 1.hour
  end

  # Two events can report one purchase, so it is recorded under the session's id.
  each :add_credits, source: "stripe", types: CHECKOUT, when: :paid_pack? do |event|
    customer = find_customer(event)
    return if CreditPack.exists?(id: object(event)[:id])

    CreditPack.create!(id: object(event)[:id], customer:, credits: PACK)
    # This adds in SQL: your other code may spend credits at the same time.
    customer.increment!(:credits, PACK)
    event.after(:send_receipt, customer.email, PACK)
  end

  task :send_receipt do |_event, to, credits|
    Rails.logger.info("to #{to}: You bought #{credits} credits.") # call your mailer
  end

  # Customers can change their address in Stripe's portal.
  latest :keep_email, source: "stripe", types: CUSTOMER, group: "customer", when: :email do |event|
    Customer.find_by(id: object(event)[:id])&.update!(email: email(event))
  end

  private

  # @param event [Sekali::Event]
  # @return [Hash] the subscription, Checkout Session or customer
  def object(event) = event.payload[:data][:object]

  # @param event [Sekali::Event]
  # @return [String, nil]
  def customer_id(event) = object(event)[:customer]

  # @param event [Sekali::Event]
  # @return [String, nil]
  def email(event) = object(event)[:email].presence

  # @param event [Sekali::Event]
  # @return [Boolean]
  def paid_pack?(event)
    checkout = object(event)
    checkout[:mode] == "payment" && checkout[:payment_status] == "paid" && checkout[:amount_total] != 0
  end

  # @param event [Sekali::Event]
  # @return [Customer]
  def find_customer(event)
    id = customer_id(event)
    raise Reject, "nobody gets this purchase; create Checkout Sessions with a customer" if id.nil?

    Customer.find_by(id:) || raise(Wait, "#{id} is not linked to a user yet")
  end
end
