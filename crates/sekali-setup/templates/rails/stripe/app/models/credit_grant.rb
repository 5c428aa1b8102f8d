# frozen_string_literal: true

# The credits that are booked for a purchase. Never delete a row, or its purchase is granted again.
class CreditGrant < ApplicationRecord
end
