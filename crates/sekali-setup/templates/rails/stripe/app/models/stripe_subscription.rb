# frozen_string_literal: true

# Sekali's copy of a subscription, also one that has ended. Only Sekali writes it.
class StripeSubscription < ApplicationRecord
  self.table_name = "stripe_subscriptions"

  # MariaDB calls its JSON columns text.
  attribute :data, :json
end
