# frozen_string_literal: true

# Sekali shares this database, and migrates its own tables. It could not start after db:schema:load had created them.
ActiveSupport.on_load(:active_record) { ActiveRecord::SchemaDumper.ignore_tables += Sekali::SERVER_TABLES }
