# frozen_string_literal: true

# What a customer's state at Stripe is worth. These functions read no database, so they are easy to test.
module BillingRules
  # Your prices, the best plan first, with the credits for each unit that is bought or renewed.
  # A changed number also changes past purchases, so give a new offer a new price, and keep the retired one here.
  # The tests use these three.
  PRICES = {
    "price_Pro" => { plan: "pro", credits: 500 },
    "price_Basic" => { plan: "basic", credits: 0 },
    "price_Pack" => { credits: 100 }
  }.freeze
  IN_FORCE = %w[trialing active past_due].freeze # past_due: Stripe still retries the payment
  # Disputes that hold no money. Those with "warning" are inquiries.
  HARMLESS = %w[won prevented warning_needs_response warning_under_review warning_closed].freeze

  Purchase = Struct.new(:id, :credits, :is_old)

  class << self
    # @param state [Hash] as Stripe's API sends its parts
    # @return [String] the best plan in force
    def plan_of(state)
      return "free" if state["customer"]["deleted"]

      in_force = state["subscriptions"].select { |subscription| IN_FORCE.include?(subscription["status"]) }
      items = in_force.flat_map { |subscription| subscription["items"]["data"] }
      offers = items.map { |item| offer_of(item["price"]["id"]) }
      (PRICES.values & offers).filter_map { |offer| offer[:plan] }.first || "free"
    end

    # One sale can have both a Checkout Session and an invoice. So a session counts only for a one-time payment,
    # and an invoice only for a subscription. A sale that a coupon makes free counts too.
    #
    # @param state [Hash]
    # @param start [Integer]
    # @return [Array<Purchase>] what each paid purchase is worth now
    def purchases_of(state, start)
      (paid_sessions(state) + paid_invoices(state)).map do |sale, lines, payments|
        bought = lines.sum { |price, quantity| offer_of(price)[:credits] * quantity.to_i }
        Purchase.new(sale["id"], credits_kept(bought, payments, state), sale["created"] < start)
      end
    end

    private

    # @param price [String]
    # @return [Hash]
    def offer_of(price) = PRICES.fetch(price) { raise Sekali::Reject, "add #{price} to PRICES" }

    # @param state [Hash]
    # @return [Array<Array>] each sale, its prices with their quantities, and the ids of its payments
    def paid_sessions(state)
      state["checkout_sessions"].filter_map do |session|
        next unless session["mode"] == "payment" && session["status"] == "complete"
        next if session["payment_status"] == "unpaid"

        lines = session["line_items"]["data"].map { |line| [line["price"]["id"], line["quantity"]] }
        [session, lines, [session["payment_intent"]]]
      end
    end

    # @param state [Hash]
    # @return [Array<Array>] the same as paid_sessions
    def paid_invoices(state)
      state["invoices"].filter_map do |invoice|
        next unless invoice["status"] == "paid" && invoice.dig("parent", "subscription_details")

        paid = invoice["payments"]["data"].select { |part| part["status"] == "paid" }.pluck("payment")
        payments = paid.map { |payment| payment["payment_intent"] || payment["charge"] }
        [invoice, invoice["lines"]["data"].filter_map { |line| full_line(line) }, payments]
      end
    end

    # A trial's line has no amount, and a change of plan is prorated. Neither gives credits.
    #
    # @param line [Hash]
    # @return [Array, nil] its price and quantity
    def full_line(line)
      details = line.dig("parent", "subscription_item_details") || line.dig("parent", "invoice_item_details") || {}
      price = line.dig("pricing", "price_details", "price")
      [price, line["quantity"]] if line["amount"].positive? && price && !details["proration"]
    end

    # Takes off the share that is refunded or disputed. 100 credits with 1 of 3 dollars refunded are worth 66.
    #
    # @param bought [Integer]
    # @param payments [Array<String, nil>]
    # @param state [Hash]
    # @return [Integer]
    def credits_kept(bought, payments, state)
      charges = state["charges"].select do |charge|
        charge["status"] == "succeeded" && payments.include?(charge["payment_intent"] || charge["id"])
      end
      paid = charges.sum { |charge| charge["amount"] }
      # Without a charge, the sale was free, or is so new that only the next state lists its charge.
      paid.zero? ? bought : bought * (paid - charges.sum { |charge| returned(charge, state) }) / paid
    end

    # @param charge [Hash]
    # @param state [Hash]
    # @return [Integer]
    def returned(charge, state)
      disputes = state["disputes"].select { |dispute| dispute["charge"] == charge["id"] }
      disputed = disputes.sum { |dispute| HARMLESS.include?(dispute["status"]) ? 0 : dispute["amount"] }
      [charge["amount"], charge["amount_refunded"] + disputed].min
    end
  end
end
