# frozen_string_literal: true

module Sekali
  # Adds the commands `sekali:prune` and `sekali:tasks`.
  class Railtie < Rails::Railtie
    rake_tasks do
      require_relative "commands"

      namespace :sekali do
        desc "Delete the receipts that are older than DAYS (#{Commands::KEEP_DAYS})"
        task prune: :environment do
          puts Commands.of_application.prune(ENV.fetch("DAYS", nil))
        rescue ArgumentError => e
          abort e.message
        end

        desc "List the calls of tasks that have not run, or drop those with the id or task DROP"
        task tasks: :environment do
          commands = Commands.of_application
          puts ENV.key?("DROP") ? commands.drop_calls(ENV.fetch("DROP")) : commands.list_calls
        rescue ArgumentError => e
          abort e.message
        end
      end
    end
  end
end
