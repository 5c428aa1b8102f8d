# frozen_string_literal: true

# Creates the two tables of SekaliController. Sekali's libraries use the same ones.
class CreateSekaliTables < ActiveRecord::Migration[6.1]
  # @return [void]
  def change
    create_table :sekali_receipts, id: { type: :string, limit: 64 } do |t|
      t.string :token, limit: 32, null: false
      t.bigint :created_at, null: false, index: { name: "sekali_receipts_age" }
      t.text :outcome, null: false
    end

    create_table :sekali_positions, id: { type: :string, limit: 64 } do |t|
      t.string :token, limit: 32, null: false
      t.string :entity, limit: 64, null: false
      t.text :entity_order, null: false
      t.text :time_order, null: false
    end
  end
end
