# frozen_string_literal: true

# Sekali calls these for each webhook. They get its secret from the variable SEKALI_APP_SECRET.
class WebhookHandlers < Sekali::Handlers
  # Only the writes to the database of your models happen once.

  # Runs once for every event, in a transaction. Add with increment!, since other code may write too.
  # Two events can report one payment, so first insert its id into a table with a unique key.
  # If a row that you need is not there yet, raise Wait, "why".
  each :count, source: "SOURCE", types: "*" do |event|
    Rails.logger.info("each #{event.id} #{event.type}")
  end

  # Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
  # If several entities write one row, keep a row for each, and derive the shared value under `lock:`.
  latest :keep_state, source: "SOURCE", types: "a-type-of-your-choice.*" do |event|
    Rails.logger.info("latest #{event.id} #{event.entity}")
  end

  # Runs after the commit, at least once. Send emails and queue jobs here.
  after :notify, source: "SOURCE", types: "*" do |event|
    Rails.logger.info("after #{event.id} #{event.key}")
  end

  # A handler can call the private methods that you add here.
end
