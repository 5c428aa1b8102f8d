# frozen_string_literal: true

# Sekali calls these for each webhook. They get their settings from the variables SEKALI_APP_SECRET and SEKALI_URL.
#
# On the page after Checkout, and when you link an account late, call WebhookHandlers.refresh("stripe", customer.id).
# If that fails, go on: the payment's webhook does the same work.
class WebhookHandlers < Sekali::Handlers
  CHECKOUT = %w[checkout.session.completed checkout.session.async_payment_succeeded].freeze

  # Gets the customer's whole state after each change of plan or money, and returns what it has changed.
  latest :update_account, source: "stripe", types: "sekali.customer" do |event|
    start = start_time
    customer = Customer.find_by(id: event.payload[:customer][:id])
    return [] if customer.nil? # `refresh` catches up when the account is linked

    plan = BillingRules.plan_of(event.payload)
    changes = plan == customer.plan ? [] : ["plan: #{customer.plan} -> #{plan}"]
    customer.update!(plan:)
    changes + BillingRules.purchases_of(event.payload, start).filter_map { |purchase| book(event, customer, purchase) }
  end

  task :send_receipt do |_event, to, credits|
    Rails.logger.info("to #{to}: You bought #{credits} credits.") # call your mailer
  end

  # A purchase without a customer is in no state, so it becomes a dead letter.
  each :reject_guest, source: "stripe", types: CHECKOUT, when: :guest_purchase?

  private

  # @return [Integer]
  def start_time
    start = ENV.fetch("BILLING_START", "")
    return start.to_i if start.match?(/\A\d{1,10}\z/)

    raise "set BILLING_START to the Unix time, in seconds, from which purchases give credits"
  end

  # Books the difference between what a purchase is worth now and its row.
  #
  # @param event [Sekali::Event]
  # @param customer [Customer]
  # @param purchase [BillingRules::Purchase]
  # @return [String, nil] the change
  def book(event, customer, purchase)
    # Your earlier code has granted an old purchase, so only its later changes move credits.
    grant = CreditGrant.create_with(credits: purchase.is_old ? purchase.credits : 0).find_or_create_by!(id: purchase.id)
    difference = purchase.credits - grant.credits
    return if difference.zero?

    event.after(:send_receipt, customer.email, difference) if grant.previously_new_record?
    grant.update!(credits: purchase.credits)
    customer.increment!(:credits, difference) # in SQL, since your other code may spend credits now
    format("credits: %<difference>+d for %<id>s", difference:, id: purchase.id)
  end

  # @param event [Sekali::Event]
  # @return [Boolean]
  def guest_purchase?(event)
    session = event.payload[:data][:object]
    session[:mode] == "payment" && session[:payment_status] != "unpaid" && session[:customer].nil?
  end

  # @param _event [Sekali::Event]
  # @return [void]
  def reject_guest(_event) = raise(Reject, "nobody gets this purchase; create Checkout Sessions with a customer")
end
