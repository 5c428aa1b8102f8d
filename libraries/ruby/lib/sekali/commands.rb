# frozen_string_literal: true

module Sekali
  # What `sekali:prune` and `sekali:tasks` do. Each method returns the text to print.
  class Commands
    KEEP_DAYS = 400

    # Returns the commands for each database that has receipts.
    def self.of_application
      Rails.application.eager_load!
      record_classes = Handlers.descendants.map { |handlers| handlers.record_class || ActiveRecord::Base }
      new(record_classes.uniq(&:connection_pool).presence || [ActiveRecord::Base])
    end

    def initialize(record_classes)
      @record_classes = record_classes
    end

    # Deletes older receipts. Their events would run again if they came again.
    def prune(text_of_days)
      days = Integer(text_of_days || KEEP_DAYS.to_s, 10, exception: false)
      raise ArgumentError, "DAYS must be a whole number, and at least 1" unless days&.positive?

      @record_classes.each { |record_class| prune_locks(record_class) }

      before = Time.now - (days * 86_400)
      total = 0
      while (deleted = in_each_database { |store| store.prune_some(before) }.sum).positive?
        total += deleted
      end
      "receipts deleted: #{total}"
    end

    # Leaves out the arguments, which may be personal data.
    def list_calls
      rows = in_each_database { |store| Calls.all(store) }.flatten(1).map { |call| row_of(call) }
      return "no call is pending" if rows.empty?

      rows.unshift(%w[ID TASK SOURCE EVENT SINCE])
      widths = rows.transpose.map { |column| column.map(&:length).max }
      rows.map { |row| row.zip(widths).map { |text, width| text.ljust(width) }.join("  ").rstrip }.join("\n")
    end

    # Marks calls as finished, so that a resend does not make them again.
    def drop_calls(id_or_task)
      counts = in_each_database do |store|
        chosen = Calls.all(store).select { |call| [call.id, call.task].include?(id_or_task) }
        chosen.map(&:id).sort.count { |id| store.finish_call(id) }
      end
      raise ArgumentError, "no pending call has the id or task #{id_or_task.inspect}" if counts.sum.zero?

      "calls dropped: #{counts.sum}"
    end

    private

    def prune_locks(record_class)
      ids = [""]
      while (ids = Transaction.open(record_class) { |store| store.read_empty_locks(ids.last) }).any?
        begin
          Transaction.open(record_class) { |store| store.delete_empty_locks(ids) }
        rescue ActiveRecord::ActiveRecordError => e
          # Locks that are in use are left to the next run.
          raise unless Transaction.contention?(e)
        end
      end
    end

    def in_each_database(&block) = @record_classes.map { |record_class| Transaction.open(record_class, &block) }

    # An event's id is the sender's text, and must not steer the terminal.
    def row_of(call)
      texts = [call.id, call.task, call.source, call.event, Time.at(call.created_at).utc.iso8601]
      texts.map { |text| text.gsub(/[\p{C}\p{Zl}\p{Zp}]/) { |letter| letter.dump[1...-1] } }
    end
  end
end
