# frozen_string_literal: true

# The ids are Stripe's, such as cus_…, cs_… and in_….
class CreateBillingTables < ActiveRecord::Migration[6.1]
  # @return [void]
  def change
    create_table :customers, id: :string do |t|
      t.string :email, null: false
      t.string :plan, limit: 32, null: false, default: "free"
      t.integer :credits, null: false, default: 0 # negative if spent credits were refunded
    end

    create_table :credit_grants, id: :string do |t|
      t.integer :credits, null: false
    end
  end
end
