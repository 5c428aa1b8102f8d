# frozen_string_literal: true

require_relative "helper"

class ProtocolTest < TestCase
  VECTORS = JSON.parse(File.read("vectors.json"))

  VECTORS["requests"].each do |vector|
    test "the request: #{vector['name']}" do
      if vector["refused"]
        assert_match vector["refused"], assert_raises(Sekali::Protocol::Refused) { verify(vector) }.message
      else
        assert_equal vector["event"], describe(Sekali::Event.new(*verify(vector)))
      end
    end
  end

  test "the ids of positions" do
    head, = verify(VECTORS["requests"].first)
    VECTORS["positions"].each do |vector|
      assert_equal vector["id"], Sekali::Plan.position_id(head, vector["group"], vector["by"])
    end
  end

  test "the signature of refresh" do
    vector = VECTORS["refresh"]
    signature = Sekali::StateRequest.sign(VECTORS["secret"], vector["body"].unpack1("m"), vector["now"])
    assert_equal vector["signature"], signature
  end

  test "an empty secret accepts nothing" do
    webhooks = handlers { each(:add, source: "shop", types: "*") { Entry.create! } }
    [nil, " ", [nil, ""]].each do |secret|
      webhooks.secret = secret
      assert_match "the application has no SEKALI_APP_SECRET", ask(webhooks, secret: " ")["error"]["message"]
    end
    assert_empty entries
  end

  private

  def verify(vector)
    options = { secrets: ["fake-older-secret", VECTORS["secret"]], destination: VECTORS["destination"] }
    Sekali::Protocol.verify(vector["signature"], vector["body"].unpack1("m"), now: Time.at(vector["now"]), **options)
  end

  def describe(event)
    payload = event.payload&.to_hash&.transform_values { |one| one.is_a?(BigDecimal) ? one.to_s("F") : one.to_s }
    {
      "id" => event.id, "type" => event.type, "entity" => event.entity, "version" => event.version&.to_s,
      "time_seconds" => event.time&.to_i, "key" => event.key, "body" => [event.body].pack("m0"), "payload" => payload
    }
  end
end
