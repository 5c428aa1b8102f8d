# frozen_string_literal: true

require "rails/generators"
require "rails/generators/active_record"

module Sekali
  # `bin/rails generate sekali:install`
  class InstallGenerator < Rails::Generators::Base
    include ActiveRecord::Generators::Migration

    NAME = "create_sekali_tables"

    desc "Writes the migration for the two tables of Sekali's handlers."
    source_root File.expand_path("templates", __dir__)
    class_option :database, type: :string, aliases: %w[--db], desc: "The database for the tables, if you have several"

    def write_migration
      # An application may already have a migration of this name, which creates the same tables.
      existing = self.class.migration_exists?(File.expand_path(db_migrate_path, destination_root), NAME)
      if existing && behavior == :invoke
        say_status :exist, relative_to_original_destination_root(existing), :blue
      else
        migration_template "#{NAME}.rb", File.join(db_migrate_path, "#{NAME}.rb")
      end
    end
  end
end
