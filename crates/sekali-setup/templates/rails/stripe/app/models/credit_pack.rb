# frozen_string_literal: true

# One purchase of credits. Its id is that of the Checkout Session.
class CreditPack < ApplicationRecord
  belongs_to :customer
end
