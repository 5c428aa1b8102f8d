# frozen_string_literal: true

# The table to which Sekali copies each subscription.
class CreateMirrorTable < ActiveRecord::Migration[6.1]
  # @return [void]
  def change
    create_table :stripe_subscriptions, id: :string do |t|
      t.string :customer, index: true
      t.string :price, index: true
      t.string :product, index: true
      t.string :status
      t.integer :quantity
      t.datetime :current_period_end
      t.datetime :cancel_at
      t.boolean :cancel_at_period_end
      t.datetime :trial_end
      t.datetime :created
      t.json :data, null: false # the whole object
    end
  end
end
