# frozen_string_literal: true

# The ids are Stripe's, such as cus_… and cs_….
class CreateBillingTables < ActiveRecord::Migration[6.1]
  # @return [void]
  def change
    create_table :customers, id: :string do |t|
      t.string :email, null: false
      t.string :plan, limit: 32, null: false, default: "free"
      t.string :subscription_id # the one that pays for the plan
      t.integer :credits, null: false, default: 0
    end

    create_table :credit_packs, id: :string do |t|
      t.references :customer, type: :string, null: false, foreign_key: true
      t.integer :credits, null: false
    end
  end
end
