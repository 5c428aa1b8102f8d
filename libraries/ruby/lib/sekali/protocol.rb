# frozen_string_literal: true

module Sekali
  # Verifies Sekali's request. `sekali status` tells the cause of a refusal from its first words.
  module Protocol
    # The request is not one that Sekali has just sent to these handlers.
    class Refused < StandardError; end

    VERSION = 1
    VERSION_WITH_ACTIONS = 2
    ACTIONS = %w[inspect only rollback import latest].freeze
    TOLERANCE_SECONDS = 300
    STATE_TYPE = "sekali.customer"

    class << self
      # Returns the id that the protocol writes as H(a, b, …).
      def digest(*parts) = OpenSSL::Digest.hexdigest("SHA256", parts.map(&:b).join("\n"))

      # Returns whether the event is a customer's state. A forward's type is chosen by the provider.
      def state?(head) = head["type"] == STATE_TYPE && head["destination"] != "forward"

      # Returns the request's head and the event's raw body.
      def verify(signature, body, secrets:, destination:, now:)
        seconds, mac = signature.b.match(/\At=(\d{1,12}),v1=(\h{64})\z/)&.captures
        raise Refused, 'it has no Sekali-Signature; the destination needs kind = "app"' unless mac

        check_mac(mac, "sekali-app-v1\n#{seconds}\n".b + body.b, secrets)
        check_time(now.to_i - seconds.to_i)

        line, _, event_body = body.b.partition("\n")
        head = JSON.parse(line)
        head.delete("action") if head["sekali"] == VERSION
        check_head(head, destination)
        [head, event_body.force_encoding(Encoding::UTF_8)]
      end

      private

      # A missing secret is no error at the start, because Rails also starts for migrations and
      # for the build of assets, which have no secrets.
      def check_mac(mac, text, secrets)
        keys = secrets.reject(&:blank?)
        raise Refused, "the signature is wrong, because the application has no SEKALI_APP_SECRET" if keys.empty?
        return if keys.any? { |key| OpenSSL.secure_compare(OpenSSL::HMAC.hexdigest("SHA256", key, text), mac) }

        raise Refused, "the signature is wrong; Sekali and the application need the same secret"
      end

      def check_time(seconds_ahead)
        return if seconds_ahead.abs <= TOLERANCE_SECONDS

        offset = "#{seconds_ahead.abs} s #{seconds_ahead.negative? ? 'behind' : 'ahead'}"
        raise Refused, "the signature has expired; the application's clock is #{offset}"
      end

      def check_head(head, destination)
        has_known_action = head["sekali"] == VERSION_WITH_ACTIONS && ACTIONS.include?(head["action"])
        raise Refused, "it has a newer form; upgrade sekali-app" unless head["sekali"] == VERSION || has_known_action

        if destination && destination.to_s != head["destination"]
          raise Refused, "it is for the destination #{head['destination']}, not for #{destination}"
        end
        return if !head["wants_response"] || state?(head)

        raise Refused, 'the library for Ruby cannot answer a provider; use a destination with kind = "app"'
      end
    end
  end
end
