# frozen_string_literal: true

require "erb"
require "net/http"

module Sekali
  # Asks Sekali for a customer's state, and verifies the answer. It runs no handler.
  class StateRequest
    MAX_SECONDS = 60
    NO_ROUTE = "`url` must be the public address of a Sekali that has `fetch_customers`, so check it, or upgrade Sekali"

    def self.sign(secret, body, now)
      "t=#{now},v1=#{OpenSSL::HMAC.hexdigest('SHA256', secret, "sekali-refresh-v1\n#{now}\n#{body}")}"
    end

    def initialize(handlers, source, customer, tenant:, seconds:)
      @route = route_of(handlers.url || ENV.fetch("SEKALI_URL", nil), source)
      @secrets = handlers.secrets.compact_blank
      raise "the application has no SEKALI_APP_SECRET" if @secrets.empty?
      raise "the customer must be the provider's id, as a string" unless customer.is_a?(String) && customer.present?
      raise "the timeout must be above 0 and at most #{MAX_SECONDS} seconds" unless seconds.between?(0.001, MAX_SECONDS)

      @seconds = seconds
      @asked = { "source" => source, "customer" => customer, "tenant" => tenant.to_s.presence }.compact
      @destination = handlers.destination&.to_s
    end

    # Returns the head and the body of the customer's state.
    def fetch
      answer = within_limit { ask }
      raise problem_of(answer) unless answer.is_a?(Net::HTTPOK)

      head, body = verify(answer["sekali-signature"].to_s, answer.body.to_s)
      is_asked = Protocol.state?(head) && !head.key?("action") && @asked <= head
      raise "the answer is not the state of this customer" unless is_asked

      [head, body]
    end

    private

    def route_of(url, source)
      raise "`url` is not set; set SEKALI_URL to Sekali's address" if url.blank?

      route = URI.parse("#{url.to_s.sub(%r{/+\z}, '')}/refresh/#{ERB::Util.url_encode(source)}")
      route.is_a?(URI::HTTP) && route.host.present? ? route : raise(URI::InvalidURIError)
    rescue URI::InvalidURIError
      raise "`url` must begin with http:// or https://, and name a host"
    end

    # The timeouts of Net::HTTP cover neither the name lookup nor an answer that trickles.
    def within_limit
      thread = Thread.new do
        yield
      rescue StandardError => e
        e
      end
      raise "Sekali did not answer within #{format('%g', @seconds)} s" unless thread.join(@seconds)

      answer = thread.value
      answer.is_a?(Exception) ? raise("Sekali cannot be reached: #{answer.message}") : answer
    ensure
      thread&.kill
    end

    def ask
      body = JSON.generate(@asked.merge("timeout_ms" => (@seconds * 1000).round, "destination" => @destination).compact)

      # During a rotation, Sekali has only one of the secrets.
      @secrets.reduce(nil) do |answer, secret|
        next answer if answer && !answer.is_a?(Net::HTTPUnauthorized)

        signature = StateRequest.sign(secret, body, Time.now.to_i)
        Net::HTTP.post(@route, body, "Content-Type" => "application/json", "Sekali-Signature" => signature)
      end
    end

    def verify(signature, body)
      Protocol.verify(signature, body, secrets: @secrets, destination: @destination, now: Time.now)
    rescue Protocol::Refused => e
      raise "the answer is refused, because #{signature.empty? ? "it is not signed; #{NO_ROUTE}" : e.message}"
    end

    def problem_of(answer)
      message = message_in(answer.body.to_s)
      # A Sekali without this route says that it has no such source.
      hint = " (if the source is not found: #{NO_ROUTE})" if answer.is_a?(Net::HTTPNotFound)
      return "Sekali answered #{answer.code}: #{message.truncate(Endpoint::MAX_MESSAGE_LENGTH)}#{hint}" if message

      "the server answered #{answer.code}; #{answer.is_a?(Net::HTTPServerError) ? 'Sekali may be down' : NO_ROUTE}"
    end

    def message_in(body)
      Hash.try_convert(JSON.parse(body))&.fetch("message", nil)&.to_s
    rescue JSON::ParserError, EncodingError
      nil
    end
  end
end
