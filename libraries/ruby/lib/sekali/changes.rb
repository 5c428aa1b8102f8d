# frozen_string_literal: true

module Sekali
  # What a handler of a customer's state says that it has changed.
  module Changes
    MAX_CHANGES = 50

    # JSON needs at most six bytes for a character, so the longest list fits into a response.
    MAX_LENGTH = 200

    class << self
      # A block returns its last expression. Any other value may therefore be an accident, and may
      # be a record that Sekali must not get.
      def list?(value) = value.is_a?(Array) && value.all?(String)

      # Returns the answer's `response`. A long list is cut, so that it cannot fail the event.
      def write(all)
        changes = all.size > MAX_CHANGES ? [*all.first(MAX_CHANGES - 1), "and #{all.size - MAX_CHANGES + 1} more"] : all
        texts = changes.map { |change| String.new(change, encoding: Encoding::UTF_8).scrub[0, MAX_LENGTH] }
        { "status" => 200, "content_type" => "application/json", "body" => [JSON.generate(texts)].pack("m0") }
      end

      def read(response) = response && JSON.parse(response["body"].unpack1("m"))
    end
  end
end
