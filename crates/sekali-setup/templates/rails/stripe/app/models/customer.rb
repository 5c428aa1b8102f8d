# frozen_string_literal: true

# A user's plan and credits. Link it to your user, and create it together with the customer at Stripe.
class Customer < ApplicationRecord
end
