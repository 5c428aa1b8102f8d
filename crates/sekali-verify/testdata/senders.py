"""Makes senders.json: requests of providers, signed here by their own descriptions and not by the presets.

    python3 senders.py > senders.json

Each provider has an event that counts, signed with its only secret and again with the older one of two, and the same one
changed, signed by somebody else and without a signature. Where only a token is sent, no change would show: the token is
another one instead. Where that event does not show everything, others follow. The format is that of vectors.json, whose
providers with few vectors get what they lack.
"""

import base64
import hashlib
import hmac
import json
import pathlib
import re
import subprocess
import tempfile
import urllib.parse
from collections.abc import Iterator
from typing import Any

import app_store

NOW = 1760000000
MS = NOW * 1000
HOST = "https://hooks.example.test"
FORM = "application/x-www-form-urlencoded"


def mac(algorithm, key, *pieces):
    key = key.encode() if isinstance(key, str) else key
    text = b"".join(piece.encode() if isinstance(piece, str) else piece for piece in pieces)
    return hmac.new(key, text, algorithm).digest()


def b64(data):
    return base64.b64encode(data if isinstance(data, bytes) else data.encode()).decode()


def b64url(data):
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else data.encode()).decode().rstrip("=")


def digest(name, *pieces):
    return hashlib.new(name, "".join(pieces).encode()).hexdigest()


def jwt(key, claims):
    signed = f'{b64url(json.dumps({"alg": "HS256", "typ": "JWT"}))}.{b64url(json.dumps(claims))}'
    return f"{signed}.{b64url(mac('sha256', key, signed))}"


def of_body(header, algorithm="sha256", encode=bytes.hex, label=""):
    """Most senders: a keyed hash of the body in one header."""
    return lambda key, body, url: {header: label + encode(mac(algorithm, key, body))}


def standard(key_of):
    """Standard Webhooks, with the provider's way from the secret to the key."""

    def sign(key, body, url):
        signature = b64(mac("sha256", key_of(key), f"msg_1.{NOW}.", body))
        return {"webhook-id": "msg_1", "webhook-timestamp": str(NOW), "webhook-signature": f"v1,{signature}"}

    return sign


def decoded(prefix):
    return lambda secret: base64.b64decode(secret.removeprefix(prefix))


def stamped(header, form, between=".", at=NOW, encode=bytes.hex):
    """A time and a signature over it and the body in one header."""

    def sign(key, body, url):
        return {header: form.format(at=at, sig=encode(mac("sha256", key, f"{at}{between}", body)))}

    return sign


def bearer(key, body, url):
    return {"Authorization": f"Bearer {key}"}


def basic(key, body, url):
    return {"Authorization": f"Basic {b64(key)}"}


def in_url(key, body, url):
    """Only the address is secret; what is returned is the address."""
    return f"{url}?token={key}"


def openssl(*words, stdin):
    return subprocess.run(["openssl", *words], input=stdin, capture_output=True, check=True).stdout


def pair(seed):
    """An Ed25519 key of a seed: PKCS#8 (RFC 8410) and the 32 public bytes."""
    private = bytes.fromhex("302e020100300506032b657004220420") + hashlib.sha256(seed.encode()).digest()
    return private, openssl("pkey", "-inform", "DER", "-pubout", "-outform", "DER", stdin=private)[-32:]


KEYS = {b64(public): private for private, public in map(pair, ("fake-telnyx-1", "fake-telnyx-2"))}
TELNYX, OTHER_TELNYX = KEYS


DISCORD_KEY, DISCORD = pair("fake-discord-1")


def ed25519(private, signed):
    with tempfile.NamedTemporaryFile() as text:
        text.write(signed.encode())
        text.flush()
        words = ("pkeyutl", "-sign", "-rawin", "-inkey", "/dev/stdin", "-keyform", "DER", "-in", text.name)
        return openssl(*words, stdin=private)


def telnyx(key, body, url):
    signature = ed25519(KEYS[key], f"{NOW}|{body}")
    return {"telnyx-timestamp": str(NOW), "telnyx-signature-ed25519": b64(signature)}


def discord(key, body, url):
    return {"X-Signature-Timestamp": str(NOW), "X-Signature-Ed25519": ed25519(DISCORD_KEY, f"{NOW}{body}").hex()}


def contentful(key, body, url):
    headers = {
        "x-contentful-signed-headers": "x-contentful-signed-headers,x-contentful-timestamp,x-contentful-topic",
        "x-contentful-timestamp": str(MS),
        "x-contentful-topic": "ContentManagement.Entry.publish",
    }
    listed = ";".join(f"{name}:{value}" for name, value in headers.items())
    path = url.removeprefix(HOST)
    return {**headers, "x-contentful-signature": mac("sha256", key, f"POST\n{path}\n{listed}\n", body).hex()}


def form(**fields):
    return urllib.parse.urlencode(fields)


def md5_in_form(key, body, url):
    fields = dict(urllib.parse.parse_qsl(body))
    text = fields["merchantCode"] + fields["amount"] + fields["merchantOrderId"] + key
    return None, body + "&signature=" + digest("md5", text)


def mac_in_form(key, body, url):
    fields = dict(urllib.parse.parse_qsl(body))
    text = fields["merchantCode"] + fields["amount"] + fields["merchantOrderId"]
    return None, f"{body}&signature={mac('sha256', key, text).hex()}"


def faspay(key, body, url):
    event = json.loads(body)
    inner = digest("md5", "bot12345", key, event["bill_no"], event["payment_status_code"])
    return None, body[:-1] + f',"signature":"{digest("sha1", inner)}"}}'


def client_state(key, body, url):
    return None, body.replace('"changeType"', f'"clientState":"{key}","changeType"')


def token_in_form(key, body, url):
    return None, f"{body}&token={key}"


def paymob(key: str, body: str, url: str) -> str:
    """The values of twenty fields of the transaction, in the order of their names."""
    fields = json.loads(body)["obj"]
    fields |= {"order": fields["order"]["id"]} | {f"source_data.{name}": value for name, value in fields["source_data"].items()}
    names = sorted(fields.keys() - {"updated_at", "is_live", "source_data"})
    return f"{url}?hmac={mac('sha512', key, *(json.dumps(fields[name]).strip(chr(34)) for name in names)).hex()}"


def mercado_pago(key: str, _body: str, url: str) -> tuple[str, dict[str, str]]:
    signature = mac("sha256", key, f"id:ord99;request-id:request-1;ts:{NOW};").hex()
    return f"{url}?data.id=ORD99", {"x-signature": f"ts={NOW},v1={signature}"}


def box(key: str, body: str, _url: str) -> dict[str, str]:
    at = "2025-10-09T01:53:20-07:00"
    return {"BOX-DELIVERY-TIMESTAMP": at, "BOX-SIGNATURE-PRIMARY": b64(mac("sha256", key, body, at))}


SECRET = "fake-{}-secret-0001"
STANDARD, OTHERS = ("whsec_" + b64(f"fake-secret-for-tests-only-000{digit}") for digit in "34")

# name: (sign, body, what is read out of it, more)
SENDERS = {
    "trello": (
        lambda key, body, url: {"X-Trello-Webhook": b64(mac("sha1", key, body, url))},
        '{"model":{"id":"5f01"},"action":{"id":"64b0a1","type":"updateCard","date":"2025-10-09T08:53:10.123Z","data":{"card":{"id":"c1"},"board":{"id":"b1"}}}}',
        ("64b0a1", "updateCard", "c1", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "microsoft-graph": (
        client_state,
        '{"value":[{"subscriptionId":"s1","changeType":"updated","resource":"users/u1/messages/m1","tenantId":"t1","resourceData":{"id":"m1"}}]}',
        (None, "updated", "m1", None),
        {"is_token": True},
    ),
    "asana": (
        of_body("X-Hook-Signature"),
        '{"events":[{"action":"changed","created_at":"2025-10-09T08:53:10.123Z","resource":{"gid":"1201","resource_type":"task"}}]}',
        (None, "task.changed", "1201", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "mailchimp": (
        in_url,
        "type=unsubscribe&fired_at=2025-10-09+08%3A53%3A10&data%5Bid%5D=8a25ff1d98&data%5Blist_id%5D=a6b5da1054&data%5Bemail%5D=a%40example.test",
        ("unsubscribe:8a25ff1d98:2025-10-09 08:53:10", "unsubscribe", "8a25ff1d98", "2025-10-09 08:53:10"),
        {"is_token": True, "type": FORM},
    ),
    "greenhouse": (
        of_body("Signature", label="sha256 "),
        '{"action":"hire_candidate","payload":{"application":{"id":46194062,"candidate":{"id":37031511}}}}',
        ("evt-1", "hire_candidate", "46194062", None),
        {"headers": {"Greenhouse-Event-ID": "evt-1"}},
    ),
    "strava": (
        in_url,
        '{"aspect_type":"update","event_time":1759999990,"object_id":1360128428,"object_type":"activity","owner_id":134815,"subscription_id":120475,"updates":{"title":"Åre"}}',
        (None, "activity.update", "1360128428", "1759999990"),
        {"is_token": True},
    ),
    "woocommerce": (
        of_body("X-WC-Webhook-Signature", encode=b64),
        '{"id":727,"status":"processing","total":"29.350","date_created_gmt":"2025-10-09T08:00:00","date_modified_gmt":"2025-10-09T08:53:10"}',
        ("d0f1", "order.updated", "727", "2025-10-09T08:53:10"),
        {
            "headers": {
                "X-WC-Webhook-Delivery-ID": "d0f1", "X-WC-Webhook-Topic": "order.updated",
                "X-WC-Webhook-Resource": "order", "X-WC-Webhook-Source": "https://shop.example.test/",
            }
        },
    ),
    "bigcommerce": (
        standard(str),
        '{"scope":"store/order/updated","store_id":"1025646","data":{"type":"order","id":250},"hash":"dd70c0976e06b67aaf671e73f49dcb79230ebf9d","created_at":1759999990,"producer":"stores/fake"}',
        ("msg_1", "store/order/updated", "250", "1759999990"),
        {},
    ),
    "lemon-squeezy": (
        of_body("X-Signature"),
        '{"meta":{"event_name":"subscription_updated"},"data":{"type":"subscriptions","id":"1","attributes":{"updated_at":"2025-10-09T08:53:10.000000Z"}}}',
        (None, "subscription_updated", "1", "2025-10-09T08:53:10.000000Z"),
        {},
    ),
    "gumroad": (
        in_url,
        form(seller_id="s1", sale_id="FO8TXN", resource_name="sale", sale_timestamp="2025-10-09T08:53:10Z", price="350"),
        (None, "sale", "FO8TXN", "2025-10-09T08:53:10Z"),
        {"is_token": True, "type": FORM},
    ),
    "chargebee": (
        basic,
        '{"id":"ev_16BHbhF4s42tO2lK","occurred_at":1759999990,"event_type":"subscription_changed","content":{"subscription":{"id":"16BHbhF4s42tJ2lJ"},"customer":{"id":"c1"}}}',
        ("ev_16BHbhF4s42tO2lK", "subscription_changed", "16BHbhF4s42tJ2lJ", "1759999990"),
        {"is_token": True, "secret": "fake-user:fake-password"},
    ),
    "recurly": (
        stamped("recurly-signature", "{at},{sig}", at=MS),
        '{"id":"kx1","object_type":"subscription","site_id":"site1","event_type":"renewed","event_time":"2025-10-09T08:53:10Z","uuid":"3dbc3d0b"}',
        (None, "subscription.renewed", "3dbc3d0b", "2025-10-09T08:53:10Z"),
        {},
    ),
    "gocardless": (
        of_body("Webhook-Signature"),
        '{"events":[{"id":"EV00BD05S5VM2T","created_at":"2025-10-09T08:53:10.123Z","resource_type":"payments","action":"confirmed","links":{"payment":"PM00008Q30R2BR"}}]}',
        ("EV00BD05S5VM2T", "payments.confirmed", "PM00008Q30R2BR", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "klarna": (
        of_body("Klarna-Signature"),
        '{"metadata":{"event_id":"e1","event_type":"payment.request.state-change.completed","occurred_at":"2025-10-09T08:53:10.123Z"},"payload":{"payment_request_id":"krn:1"}}',
        ("e1", "payment.request.state-change.completed", "krn:1", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "quickbooks": (
        of_body("intuit-signature", encode=b64),
        '{"eventNotifications":[{"realmId":"310687","dataChangeEvent":{"entities":[{"name":"Customer","id":"1","operation":"Update","lastUpdated":"2025-10-09T08:53:10.000Z"}]}}]}',
        ("Customer:1:Update:2025-10-09T08:53:10.000Z", "Customer.Update", "1", "2025-10-09T08:53:10.000Z"),
        {},
    ),
    "airtable": (
        lambda key, body, url: {"X-Airtable-Content-MAC": f"hmac-sha256={mac('sha256', base64.b64decode(key), body).hex()}"},
        '{"base":{"id":"appFake"},"webhook":{"id":"achFake"},"timestamp":"2025-10-09T08:53:10.123Z"}',
        (None, "changed", "achFake", "2025-10-09T08:53:10.123Z"),
        {"secret": b64("fake-mac-secret-of-airtable-0001"), "other": b64("fake-mac-secret-of-airtable-0002")},
    ),
    "monday": (
        lambda key, body, url: {"Authorization": jwt(key, {"accountId": 1, "iat": NOW, "exp": NOW + 300})},
        '{"event":{"triggerUuid":"7fae","type":"update_column_value","boardId":1,"pulseId":2,"triggerTime":"2025-10-09T08:53:10.123Z"}}',
        ("7fae", "update_column_value", "2", "2025-10-09T08:53:10.123Z"),
        {"is_token": True},
    ),
    "clickup": (
        of_body("X-Signature"),
        '{"event":"taskUpdated","webhook_id":"w1","task_id":"c0j","history_items":[{"id":"2800763136717140857","date":"1759999990123"}]}',
        ("taskUpdated:2800763136717140857", "taskUpdated", "c0j", "1759999990123"),
        {},
    ),
    "webflow": (
        lambda key, body, url: {"x-webflow-timestamp": str(MS), "x-webflow-signature": mac("sha256", key, f"{MS}:", body).hex()},
        '{"triggerType":"collection_item_changed","payload":{"id":"580e","siteId":"s1","lastUpdated":"2025-10-09T08:53:10.123Z"}}',
        (None, "collection_item_changed", "580e", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "contentful": (
        contentful,
        '{"sys":{"type":"Entry","id":"e1","space":{"sys":{"id":"s1"}},"environment":{"sys":{"id":"master"}},"revision":3,"updatedAt":"2025-10-09T08:53:10.123Z"}}',
        (None, "ContentManagement.Entry.publish", "e1", "2025-10-09T08:53:10.123Z"),
        {"ordering": "3"},
    ),
    "sanity": (
        stamped("sanity-webhook-signature", "t={at},v1={sig}", at=MS, encode=b64url),
        '{"_id":"post-1","_type":"post","_updatedAt":"2025-10-09T08:53:10Z","title":"東京"}',
        ("k1", "update", "post-1", "2025-10-09T08:53:10Z"),
        {"headers": {"idempotency-key": "k1", "sanity-operation": "update"}},
    ),
    "netlify": (
        lambda key, body, url: {"X-Webhook-Signature": jwt(key, {"iss": "netlify", "sha256": digest("sha256", body)})},
        '{"id":"5ebc","site_id":"fa4d","state":"ready","created_at":"2025-10-09T08:50:00.000Z","updated_at":"2025-10-09T08:53:10.123Z"}',
        ("5ebc:ready:2025-10-09T08:53:10.123Z", "ready", "5ebc", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "render": (
        standard(decoded("whsec_")),
        '{"type":"deploy_ended","timestamp":"2025-10-09T08:53:10.123Z","data":{"id":"evj-1","serviceId":"srv-1","status":"succeeded"}}',
        ("msg_1", "deploy_ended", "srv-1", "2025-10-09T08:53:10.123Z"),
        {"secret": STANDARD, "other": OTHERS},
    ),
    "supabase": (
        standard(decoded("v1,whsec_")),
        '{"metadata":{"uuid":"u1","time":"2025-10-09T08:53:10.123456Z","name":"before-user-created"},"user":{"id":"ff7f"}}',
        ("u1", "before-user-created", "ff7f", "2025-10-09T08:53:10.123456Z"),
        {"secret": f"v1,{STANDARD}", "other": f"v1,{OTHERS}"},
    ),
    "workos": (
        stamped("WorkOS-Signature", "t={at}, v1={sig}", at=MS),
        '{"id":"event_01","event":"dsync.user.updated","data":{"id":"directory_user_01","object":"directory_user"},"created_at":"2025-10-09T08:53:10.123Z"}',
        ("event_01", "dsync.user.updated", "directory_user_01", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "auth0": (
        lambda key, body, url: {"Authorization": key},
        '[{"log_id":"90020","data":{"type":"s","date":"2025-10-09T08:53:10.123Z","user_id":"auth0|1"}}]',
        ("90020", "s", "auth0|1", "2025-10-09T08:53:10.123Z"),
        {"is_token": True},
    ),
    "dwolla": (
        of_body("X-Request-Signature-SHA-256"),
        '{"id":"80d8","resourceId":"8eb4","topic":"customer_transfer_completed","timestamp":"2025-10-09T08:53:10.123Z"}',
        ("80d8", "customer_transfer_completed", "8eb4", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "patreon": (
        of_body("X-Patreon-Signature", "md5"),
        '{"data":{"id":"03ca","type":"member","attributes":{"patron_status":"active_patron"}}}',
        (None, "members:pledge:update", "03ca", None),
        {"headers": {"X-Patreon-Event": "members:pledge:update"}},
    ),
    "easypost": (
        of_body("X-Hmac-Signature", label="hmac-sha256-hex="),
        '{"id":"evt_1","object":"Event","description":"tracker.updated","created_at":"2025-10-09T08:53:10Z","result":{"id":"trk_1","object":"Tracker"}}',
        ("evt_1", "tracker.updated", "trk_1", "2025-10-09T08:53:10Z"),
        {},
    ),
    "shippo": (
        stamped("Shippo-Auth-Signature", "t={at},v1={sig}"),
        '{"event":"track_updated","data":{"tracking_number":"92055","tracking_status":{"status":"DELIVERED","status_date":"2025-10-09T08:53:10Z"}}}',
        (None, "track_updated", "92055", "2025-10-09T08:53:10Z"),
        {},
    ),
    "airwallex": (
        lambda key, body, url: {"x-timestamp": str(MS), "x-signature": mac("sha256", key, str(MS), body).hex()},
        '{"id":"evt_1","name":"payment_intent.succeeded","account_id":"acct_1","created_at":"2025-10-09T08:53:10+0000","data":{"object":{"id":"int_1","amount":100.10}}}',
        ("evt_1", "payment_intent.succeeded", "int_1", "2025-10-09T08:53:10+0000"),
        {},
    ),
    "brex": (
        standard(base64.b64decode),
        '{"event_type":"TRANSFER_PROCESSED","transfer_id":"t1","company_id":"c1"}',
        ("msg_1", "TRANSFER_PROCESSED", "t1", None),
        {"secret": STANDARD[6:], "other": OTHERS[6:]},
    ),
    "telnyx": (
        telnyx,
        '{"data":{"id":"0ccc","event_type":"message.received","occurred_at":"2025-10-09T08:53:10.123+00:00","record_type":"event","payload":{"id":"8424","record_type":"message"}},"meta":{"attempt":1}}',
        ("0ccc", "message.received", "8424", "2025-10-09T08:53:10.123+00:00"),
        {"secret": TELNYX, "other": OTHER_TELNYX},
    ),
    "vonage": (
        lambda key, body, url: {
            "Authorization": f"Bearer {jwt(key, {'iss': 'Vonage', 'iat': NOW, 'payload_hash': digest('sha256', body)})}"
        },
        '{"message_uuid":"aaaa","to":"447700900000","status":"delivered","timestamp":"2025-10-09T08:53:10.123Z"}',
        ("aaaa:delivered", "delivered", "aaaa", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "segment": (
        of_body("X-Signature", "sha1"),
        '{"messageId":"ajs-1","type":"track","event":"Order Completed","userId":"u1","timestamp":"2025-10-09T08:53:10.123Z"}',
        ("ajs-1", "track.Order Completed", "u1", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "pipedrive": (
        basic,
        '{"meta":{"id":"ec84","action":"change","entity":"deal","entity_id":"1","company_id":"9","timestamp":"2025-10-09T08:53:10.123Z","version":"2.0"},"data":{"id":1}}',
        ("ec84", "change.deal", "1", "2025-10-09T08:53:10.123Z"),
        {"is_token": True, "secret": "fake-user:fake-password"},
    ),
    "front": (
        lambda key, body, url: {"X-Front-Request-Timestamp": str(MS), "X-Front-Signature": b64(mac("sha256", key, f"{MS}:", body))},
        '{"type":"inbound_received","authorization":{"id":"cmp_1"},"payload":{"id":"evt_1","emitted_at":1759999990.123,"conversation":{"id":"cnv_1"}}}',
        ("evt_1", "inbound_received", "cnv_1", "1759999990.123"),
        {},
    ),
    "help-scout": (
        of_body("X-HelpScout-Signature", "sha1", b64),
        '{"id":1,"status":"active","userUpdatedAt":"2025-10-09T08:53:10Z"}',
        (None, "convo.status", "1", "2025-10-09T08:53:10Z"),
        {"headers": {"X-HelpScout-Event": "convo.status"}},
    ),
    "heroku": (
        of_body("Heroku-Webhook-Hmac-SHA256", encode=b64),
        '{"id":"n1","action":"update","resource":"release","data":{"id":"r1","updated_at":"2025-10-09T08:53:10Z"},"webhook_metadata":{"attempt":{"id":"a1"},"event":{"id":"e1"}}}',
        ("e1", "release.update", "r1", "2025-10-09T08:53:10Z"),
        {},
    ),
    "buildkite": (
        stamped("X-Buildkite-Signature", "timestamp={at},signature={sig}"),
        '{"event":"build.finished","build":{"id":"f62a","finished_at":"2025-10-09T08:53:10.123Z"}}',
        (None, "build.finished", "f62a", "2025-10-09T08:53:10.123Z"),
        {},
    ),
    "gitea": (
        of_body("X-Gitea-Signature"),
        '{"action":"closed","issue":{"id":7,"updated_at":"2025-10-09T10:53:10+02:00"},"repository":{"id":1,"owner":{"id":2}}}',
        ("f6266f16", "issues.closed", "7", "2025-10-09T10:53:10+02:00"),
        {"headers": {"X-Gitea-Event": "issues", "X-Gitea-Delivery": "f6266f16"}},
    ),
    "azure-devops": (
        basic,
        '{"subscriptionId":"s1","notificationId":3,"id":"4a5d","eventType":"workitem.updated","publisherId":"tfs","resource":{"id":2,"workItemId":297},"createdDate":"2025-10-09T08:53:10.123Z"}',
        ("4a5d", "workitem.updated", "297", "2025-10-09T08:53:10.123Z"),
        {"is_token": True, "secret": "fake-user:fake-password"},
    ),
    "grafana": (
        of_body("X-Grafana-Alerting-Signature"),
        '{"status":"firing","orgId":1,"alerts":[{"status":"firing","fingerprint":"c6ea","startsAt":"2025-10-09T08:53:10Z","endsAt":"0001-01-01T00:00:00Z"}]}',
        ("c6ea:firing:2025-10-09T08:53:10Z:0001-01-01T00:00:00Z", "firing", "c6ea", None),
        {},
    ),
    "alertmanager": (
        bearer,
        '{"version":"4","status":"resolved","receiver":"sekali","alerts":[{"status":"resolved","fingerprint":"a1b2","startsAt":"2025-10-09T08:50:00Z","endsAt":"2025-10-09T08:53:10Z"}]}',
        ("a1b2:resolved:2025-10-09T08:50:00Z:2025-10-09T08:53:10Z", "resolved", "a1b2", None),
        {"is_token": True},
    ),
    "datadog": (
        bearer,
        '{"id":"7777","event_type":"metric_alert_monitor","alert_id":"42","date":"1759999990123","org":{"id":"1"}}',
        ("7777", "metric_alert_monitor", "42", "1759999990123"),
        {"is_token": True},
    ),
    "statuspage": (
        in_url,
        '{"meta":{"unsubscribe":"https://status.example.test/u"},"page":{"id":"p1"},"component_update":{"id":"k7730b5v92bv","component_id":"rb5wq1dczvbm","new_status":"operational","old_status":"major_outage","created_at":"2025-10-09T08:53:10.123Z"}}',
        ("k7730b5v92bv", "component.operational", "rb5wq1dczvbm", "2025-10-09T08:53:10.123Z"),
        {"is_token": True},
    ),
    "tripay": (
        of_body("X-Callback-Signature"),
        '{"reference":"T0001","merchant_ref":"INV-1","total_amount":200000,"status":"PAID","paid_at":1759999990}',
        ("T0001:PAID", "payment_status.PAID", "T0001", "1759999990"),
        {"headers": {"X-Callback-Event": "payment_status"}},
    ),
    "duitku": (
        md5_in_form,
        form(merchantCode="DXXXX", amount="150000", merchantOrderId="abcde12345", resultCode="00", reference="DXXXXCX80TZJ85Q70QCI"),
        ("DXXXXCX80TZJ85Q70QCI:00", "00", "abcde12345", None),
        {"type": FORM, "change": ("150000", "150001")},
    ),
    "flip": (
        token_in_form,
        form(data='{"id":"FT1","status":"SUCCESSFUL","created_at":"2025-10-09 15:53:10"}'),
        ("FT1:SUCCESSFUL", "SUCCESSFUL", "FT1", "2025-10-09 15:53:10"),
        {"is_token": True, "type": FORM},
    ),
    "faspay": (
        faspay,
        '{"request":"Payment Notification","trx_id":"9985","merchant_id":"99999","bill_no":"9988776655","payment_status_code":"2","payment_date":"2025-10-09 15:53:10"}',
        ("9985:2", "2", "9988776655", "2025-10-09 15:53:10"),
        {"params": {"user_id": "bot12345"}, "change": ("9988776655", "9988776656")},
    ),
    "websub": (
        of_body("X-Hub-Signature", label="sha256="),
        '<feed xmlns="http://www.w3.org/2005/Atom"><updated>2025-10-09T08:53:10Z</updated></feed>',
        (None, "content", "topic", None),
        {"type": "application/atom+xml", "params": {"topics": "https://archive.example.test/feed"}},
    ),
    "coar-notify": (
        in_url,
        '{"@context":["https://www.w3.org/ns/activitystreams","https://coar-notify.net"],"id":"urn:uuid:94ec","type":["Announce","coar-notify:ReviewAction"],"origin":{"id":"https://review.example.test/"},"object":{"id":"https://review.example.test/r/1"},"context":{"id":"https://repository.example.test/preprint/201203/421/"}}',
        ("urn:uuid:94ec", "Announce.coar-notify:ReviewAction", "https://repository.example.test/preprint/201203/421/", None),
        {"is_token": True, "type": "application/ld+json"},
    ),
    "paystack": (
        of_body("x-paystack-signature", "sha512"),
        '{"event":"charge.success","data":{"id":302961,"domain":"live","status":"success","reference":"order-1","amount":10000,"currency":"NGN","channel":"card","paid_at":"2025-10-09T08:53:10.100Z"}}',
        (None, "charge.success", "order-1", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "flutterwave": (
        of_body("flutterwave-signature", encode=b64),
        '{"webhook_id":"wbk_1","timestamp":1759999990100,"type":"charge.completed","data":{"id":"chg_1","reference":"order-1","amount":2500,"currency":"NGN","status":"pending"}}',
        ("wbk_1", "charge.completed", "chg_1", "1759999990100"),
        {},
    ),
    "checkout-com": (
        of_body("Cko-Signature"),
        '{"id":"evt_1","type":"payment_approved","created_on":"2025-10-09T08:53:10.100Z","data":{"id":"pay_1","reference":"order-1","amount":1999,"currency":"GBP","response_summary":"Approved"}}',
        ("evt_1", "payment_approved", "pay_1", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "paymongo": (
        stamped("Paymongo-Signature", "t={at},te=,li={sig}"),
        '{"data":{"id":"evt_1","type":"event","attributes":{"type":"payment.paid","livemode":true,"created_at":1759999990,"data":{"id":"pay_1","type":"payment","attributes":{"status":"pending","amount":1999,"currency":"PHP","payment_intent_id":"order-1"}}}}}',
        ("evt_1", "payment.paid", "pay_1", "1759999990"),
        {},
    ),
    "cashfree": (
        lambda key, body, url: {"x-webhook-timestamp": str(MS), "x-webhook-signature": b64(mac("sha256", key, str(MS), body))},
        '{"type":"PAYMENT_SUCCESS_WEBHOOK","event_time":"2025-10-09T08:53:10.100Z","data":{"order":{"order_id":"order-1"},"payment":{"cf_payment_id":"5001","payment_status":"PENDING","payment_amount":19.99,"payment_currency":"INR"}}}',
        (None, "PAYMENT_SUCCESS_WEBHOOK", "5001", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "paymob": (
        paymob,
        '{"type":"TRANSACTION","obj":{"id":501,"amount_cents":100,"currency":"EGP","created_at":"2026-01-01T10:00:00.000000","updated_at":"2025-10-09T08:53:10.100Z","is_live":true,"error_occured":false,"has_parent_transaction":false,"integration_id":7,"is_3d_secure":true,"is_auth":false,"is_capture":false,"is_standalone_payment":true,"is_voided":false,"owner":3,"order":{"id":88,"merchant_order_id":"order-1"},"source_data":{"pan":"2346","sub_type":"MasterCard","type":"card"},"pending":false,"success":true,"is_refunded":false}}',
        (None, "TRANSACTION", "501", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "mercado-pago": (
        mercado_pago,
        '{"id":12001,"live_mode":true,"type":"payment","action":"payment.created","date_created":"2025-10-09T08:53:10.100Z","user_id":44,"data":{"id":"ORD99"}}',
        ("12001:payment.created", "payment.created", "ORD99", "2025-10-09T08:53:10.100Z"),
        {"is_token": True, "headers": {"x-request-id": "request-1"}},
    ),
    "revenuecat": (
        lambda key, body, url: {"Authorization": key},
        '{"api_version":"1.0","event":{"id":"E1","type":"RENEWAL","event_timestamp_ms":1759999990100,"environment":"PRODUCTION","app_user_id":"u1","original_transaction_id":"1001","transaction_id":"1001","product_id":"weekly","period_type":"NORMAL","store":"APP_STORE","currency":"USD","price_in_purchased_currency":4.99,"purchased_at_ms":1759999990100,"expiration_at_ms":1767900001000,"entitlement_ids":["pro"]}}',
        ("E1", "RENEWAL", "1001", "1759999990100"),
        {"is_token": True},
    ),
    "box": (
        box,
        '{"type":"webhook_event","id":"event-1","created_at":"2025-10-09T08:53:10.100Z","trigger":"FILE.RENAMED","source":{"id":"7301","type":"file","name":"draft.pdf"}}',
        ("event-1", "FILE.RENAMED", "7301", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "cal-com": (
        of_body("x-cal-signature-256"),
        '{"triggerEvent":"BOOKING_CREATED","createdAt":"2025-10-09T08:53:10.100Z","payload":{"uid":"b1","title":"Consultation","status":"PENDING"}}',
        (None, "BOOKING_CREATED", "b1", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "confluence": (
        of_body("X-Hub-Signature", label="sha256="),
        '{"timestamp":1759999990100,"event":"page_updated","userKey":"user-a","page":{"id":9001}}',
        (None, "page_updated", "9001", "1759999990100"),
        {},
    ),
    "persona": (
        stamped("Persona-Signature", "t={at},v1={sig}"),
        '{"data":{"type":"event","id":"evt_1","attributes":{"name":"inquiry.transitioned","created-at":"2025-10-09T08:53:10.100Z","payload":{"data":{"type":"inquiry","id":"inq_1","attributes":{"status":"pending"}}}}}}',
        ("evt_1", "inquiry.transitioned", "inq_1", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "mux": (
        stamped("mux-signature", "t={at},v1={sig}"),
        '{"type":"video.asset.updated","id":"event-1","created_at":"2025-10-09T08:53:10.100Z","object":{"type":"asset","id":"a1"},"data":{"id":"a1","status":"preparing"},"attempts":[]}',
        ("event-1", "video.asset.updated", "a1", "2025-10-09T08:53:10.100Z"),
        {},
    ),
    "modern-treasury": (
        of_body("X-Signature"),
        '{"event":"updated","data":{"id":"po_1","object":"payment_order","live_mode":true,"amount":1999,"currency":"USD","status":"sent","updated_at":"2025-10-09T08:53:10.100Z"}}',
        ("webhook-1", "payment_order.updated", "po_1", "2025-10-09T08:53:10.100Z"),
        {"headers": {"X-Webhook-ID": "webhook-1"}},
    ),
    "acuity": (
        of_body("X-Acuity-Signature", encode=b64),
        'action=scheduled&id=1301&calendarID=1&appointmentTypeID=13',
        (None, "scheduled", "1301", None),
        {"type": "application/x-www-form-urlencoded"},
    ),
    "salesforce": (
        in_url,
        '<Envelope><Body><notifications><Notification><Id>04l1</Id><sObject><Id>001A</Id><Name>First</Name></sObject></Notification></notifications></Body></Envelope>',
        (None, "notifications", None, None),
        {"is_token": True, "type": "text/xml"},
    ),
    "crossref": (
        in_url,
        '',
        ("1", "notification", "batch-1", None),
        {"is_token": True, "headers": {"CROSSREF-INTERNAL-ID": "1", "CROSSREF-EXTERNAL-ID": "batch-1", "CROSSREF-RETRIEVE-URL": "https://example.org/1"}},
    ),
}

# What a provider asks beside sending events: method, query, headers, body, parameters, and the answer.
QUESTIONS = [
    ("trello", "HEAD", "", {}, "", {}, {"status": 200}),
    ("microsoft-graph", "POST", "?validationToken=Validation%3A+Testing%20%25", {}, "", {}, {"status": 200, "body": "Validation: Testing %", "content_type": "text/plain"}),
    ("asana", "POST", "", {"X-Hook-Secret": "b537207f"}, "{}", {}, {"status": 200, "headers": {"X-Hook-Secret": "b537207f"}}),
    ("mailchimp", "GET", "", {}, "", {}, {"status": 200}),
    ("strava", "GET", "?hub.mode=subscribe&hub.challenge=15f7d1a91c1f40f8&hub.verify_token=STRAVA", {}, "", {"verify_token": "STRAVA"}, {"status": 200, "json": {"hub.challenge": "15f7d1a91c1f40f8"}}),
    ("woocommerce", "POST", "", {"Content-Type": FORM}, "webhook_id=8", {}, {"status": 200}),
    ("monday", "POST", "", {}, '{"challenge":"3eZbrw1a"}', {}, {"status": 200, "json": {"challenge": "3eZbrw1a"}}),
    ("front", "POST", "", {"X-Front-Challenge": "c1"}, "{}", {}, {"status": 200, "body": "c1"}),
    ("websub", "GET", "?hub.mode=subscribe&hub.topic=https%3A%2F%2Fa.example.test%2Ffeed&hub.challenge=xyz&hub.lease_seconds=864000", {}, "", {"topics": "https://a.example.test/feed"}, {"status": 200, "body": "xyz"}),
]  # fmt: skip

MAILCHIMP = SENDERS["mailchimp"][1]
DUITKU = SENDERS["duitku"][1]
FEED = SENDERS["websub"][1]

# name, number, what it shows, sign, body, what is read out of it or why it is refused, more
FURTHER = [
    (
        "gitlab", 10, "the step that an issue took stands beside its type",
        lambda key, body, url: {"X-Gitlab-Event": "Issue Hook", "X-Gitlab-Token": key, "Idempotency-Key": "f5e57c2e-0000-4000-8000-000000000010"},
        '{"object_kind":"issue","project":{"id":15},"object_attributes":{"id":301,"iid":23,"state":"opened","action":"open","updated_at":"2025-10-09T08:53:10Z"}}',
        ("f5e57c2e-0000-4000-8000-000000000010", "Issue Hook.open", "301", "2025-10-09T08:53:10Z"), {},
    ),
    (
        "contentful", 10, "its library escapes a query before it signs it",
        lambda key, body, url: (f"{url}?a=1", contentful(key, body, f"{url}?a%253D1")), SENDERS["contentful"][1], SENDERS["contentful"][2], {"ordering": "3"},
    ),
    ("mailchimp", 10, "signed with the signing secret", stamped("X-Mailchimp-Signature", "t={at},v1={sig}"), MAILCHIMP, SENDERS["mailchimp"][2], {"type": FORM}),
    ("mailchimp", 11, "signed, and changed on its way", stamped("X-Mailchimp-Signature", "t={at},v1={sig}"), MAILCHIMP, "invalid_signature", {"type": FORM, "change": ("unsubscribe", "subscribe")}),
    ("mailchimp", 12, "signed too long ago", stamped("X-Mailchimp-Signature", "t={at},v1={sig}", at=NOW - 301), MAILCHIMP, "expired", {"type": FORM}),
    ("mailchimp", 13, "not signed, by somebody who knows the address but not the signing secret", lambda key, body, url: f"{url}?token=of-the-address", MAILCHIMP, "invalid_signature", {"type": FORM}),
    ("duitku", 10, "signed with HMAC-SHA256", mac_in_form, DUITKU, SENDERS["duitku"][2], {"type": FORM}),
    ("duitku", 11, "signed with HMAC-SHA256, and changed on its way", mac_in_form, DUITKU, "invalid_signature", {"type": FORM, "change": ("150000", "150001")}),
    (
        "xendit", 10, "an invoice has the time of its last change", lambda key, body, url: {"x-callback-token": key},
        '{"id":"579c8d61","external_id":"invoice-7","status":"PAID","amount":50000,"created":"2025-10-09T08:00:00.000Z","updated":"2025-10-09T08:53:10.123Z"}',
        ("579c8d61:PAID", "PAID", "invoice-7", "2025-10-09T08:53:10.123Z"), {},
    ),
    (
        "flip", 10, "a time that is not set", token_in_form,
        form(data='{"id":10,"status":"DONE","timestamp":"2025-10-09 15:53:10","time_served":"(not set)"}'),
        ("10:DONE", "DONE", "10", "2025-10-09 15:53:10"), {"type": FORM},
    ),
    (
        "gumroad", 10, "a subscription has no sale", in_url,
        form(subscription_id="s7", created_at="2025-01-09T08:00:00Z", resource_name="subscription_ended", ended_at="2025-10-09T08:53:10Z", ended_reason="cancelled"),
        (None, "subscription_ended", "s7", "2025-10-09T08:53:10Z"), {"type": FORM},
    ),
    (
        "webflow", 10, "a deleted page", SENDERS["webflow"][0],
        '{"triggerType":"page_deleted","payload":{"siteId":"634a","pageId":"634b","pageTitle":"Old","deletedOn":"2025-10-09T08:53:10.123Z"}}',
        (None, "page_deleted", "634b", "2025-10-09T08:53:10.123Z"), {},
    ),
    (
        "webflow", 11, "a new order", SENDERS["webflow"][0],
        '{"triggerType":"ecomm_new_order","payload":{"orderId":"dfa-1","status":"unfulfilled","acceptedOn":"2025-10-09T08:53:10.123Z","fulfilledOn":null,"refundedOn":null}}',
        (None, "ecomm_new_order", "dfa-1", "2025-10-09T08:53:10.123Z"), {},
    ),
    (
        "clickup", 10, "a target of a goal, without history", SENDERS["clickup"][0],
        '{"event":"keyResultUpdated","goal_id":"g1","key_result_id":"k1","webhook_id":"w1"}',
        (None, "keyResultUpdated", "k1", None), {},
    ),
    (
        "discord", 10, "an entitlement, which names no user object", discord,
        '{"version":1,"application_id":"1234","type":1,"event":{"type":"ENTITLEMENT_DELETE","timestamp":"2025-10-09T08:53:10.123456","data":{"id":"77","sku_id":"5","user_id":"11","deleted":true}}}',
        (None, "ENTITLEMENT_DELETE", "77", "2025-10-09T08:53:10.123456"), {"secret": DISCORD.hex()},
    ),
    ("websub", 10, "signed with SHA-384", of_body("X-Hub-Signature", "sha384", label="sha384="), FEED, SENDERS["websub"][2], SENDERS["websub"][3]),
    ("websub", 11, "signed with SHA-512", of_body("X-Hub-Signature", "sha512", label="sha512="), FEED, SENDERS["websub"][2], SENDERS["websub"][3]),
    ("websub", 12, "signed with SHA-512, and changed on its way", of_body("X-Hub-Signature", "sha512", label="sha512="), FEED, "invalid_signature", {**SENDERS["websub"][3], "change": ("08:53", "08:54")}),
    ("websub", 13, "signed with SHA-1", of_body("X-Hub-Signature", "sha1", label="sha1="), FEED, "malformed", SENDERS["websub"][3]),
]  # fmt: skip

# Where the providers of vectors.json have their signature: those that lack vectors get them from the one that counts.
SIGNED_IN = {
    "azure-event-grid": "?", "bitbucket": "X-Hub-Signature", "calendly": "Calendly-Webhook-Signature", "circleci": "circleci-signature",
    "clerk": "svix-signature", "coinbase-commerce": "X-CC-Webhook-Signature", "docker-hub": "?", "docusign": "X-DocuSign-Signature-1",
    "dropbox": "X-Dropbox-Signature", "huggingface": "X-Webhook-Secret", "intercom": "X-Hub-Signature", "jira": "X-Hub-Signature",
    "line": "x-line-signature", "okta": "Authorization", "orcid": "?", "postmark": "Authorization", "razorpay": "X-Razorpay-Signature",
    "resend": "svix-signature", "sentry": "Sentry-Hook-Signature", "telegram": "X-Telegram-Bot-Api-Secret-Token",
    "typeform": "Typeform-Signature", "vercel": "x-vercel-signature", "wise": "X-Signature-SHA256", "xendit": "x-callback-token",
    "xero": "x-xero-signature", "zendesk": "X-Zendesk-Webhook-Signature", "zoom": "x-zm-signature",
}  # fmt: skip


def vector(name, number, about, expect, secret, url, headers, body, **more):
    return {
        "id": f"{name}-{number:03}", "provider": name, "description": about, "source": "the preset's `confirmed`",
        "origin": "computed", "secret": secret, "method": "POST", "url": url, "headers": headers, "body": body, "now": NOW,
        "expect": expect, **more,
    }  # fmt: skip


def changed(body):
    """Another digit of an id is another thing."""
    return re.sub(r"[0-9]", lambda digit: str((int(digit[0]) + 1) % 10), body, count=1)


def requested(made, url, front, body):
    """Puts what a sender made to its place: into the address, the headers or the body."""
    if isinstance(made, str):
        return made, front, body
    if isinstance(made, tuple) and isinstance(made[1], dict):
        return made[0], {**front, **made[1]}, body
    if isinstance(made, tuple):
        return url, front, made[1]
    return url, {**front, **made}, body


def stated(read, ordering=None):
    """What a vector says about its event."""
    event = dict(zip(("event_id", "event_type", "entity_id", "occurred_at"), read))
    event["ordering"] = ordering or read[3]
    return {key: value for key, value in event.items() if value is not None}


def sender(name, sign, body, read, more):
    secret = more.get("secret", SECRET.format(name))
    other = more.get("other", f"{secret}-of-others")
    url = f"{HOST}/hooks/{name}"
    front = {"Content-Type": more.get("type", "application/json"), **more.get("headers", {})}
    params = more.get("params", {})

    def request(key):
        return requested(sign(key, body, url), url, front, body)

    def case(number, about, expect, request, params=params, **more):
        extra = {"params": params} if params else {}
        return vector(name, number, about, expect, secret, *request, **extra, **more)

    event = stated(read, more.get("ordering"))
    good, forged = request(secret), request(other)
    if more.get("is_token"):
        tampered = request(f"{secret}x" if ":" in secret else secret[:-1])
    elif "change" in more:
        tampered = (*good[:2], good[2].replace(*more["change"]))
    else:
        tampered = (*good[:2], changed(good[2]))
    return [
        case(1, "an event that counts", "valid", good, **event),
        case(2, "changed on its way", "invalid_signature", tampered, accept=["malformed", "missing_header"]),
        case(3, "signed by somebody else", "invalid_signature", forged, accept=["malformed"]),
        case(4, "not signed", "missing_header", (url, front, body), accept=["malformed", "missing_field"]),
        case(5, "signed with the older of two secrets", "valid", good, {**params, "secrets": [other, secret]}, **event),
    ]


def further():
    for name, number, about, sign, body, read, more in FURTHER:
        secret = more.get("secret", SECRET.format(name))
        url = f"{HOST}/hooks/{name}"
        front = {"Content-Type": more.get("type", "application/json")}
        url, headers, body = requested(sign(secret, body, url), url, front, body)
        body = body.replace(*more.get("change", ("", "")))
        expect, event = (read, {}) if isinstance(read, str) else ("valid", stated(read, more.get("ordering")))
        extra = {"params": more["params"]} if "params" in more else {}
        yield vector(name, number, about, expect, secret, url, headers, body, **extra, **event)


def questions():
    for name, method, query, headers, body, params, response in QUESTIONS:
        secret = SECRET.format(name)
        headers = {"Content-Type": "application/json", **headers}
        extra = {"params": params} if params else {}
        url = f"{HOST}/hooks/{name}{query}"
        yield {
            **vector(name, 6, "a question at set-up", "challenge", secret, url, headers, body, **extra),
            "method": method, "response": response,
        }  # fmt: skip


def completed(known):
    """Gives each provider of vectors.json what it lacks of five vectors with two refusals."""
    for name, header in SIGNED_IN.items():
        own = [one for one in known if one["provider"] == name]
        first = next(one for one in own if one["expect"] == "valid")
        number = 90

        def like(about, expect, first=first, **more):
            nonlocal number
            number += 1
            return {**first, "id": f"{name}-{number:03}", "description": about, "expect": expect, "origin": "computed", **more}

        bare = {key: value for key, value in first["headers"].items() if key.lower() != header.lower()}
        yield like("not signed", "missing_header", headers=bare, url=first["url"].split("?")[0], accept=["malformed"])
        if first["secret"] and "BEGIN" not in first["secret"] and name != "wise":
            params = {**first.get("params", {}), "secrets": [first["secret"] + "BBBB", first["secret"]]}
            yield like("signed with the older of two secrets", "valid", params=params)
            secrets = {**first.get("params", {}), "secrets": [first["secret"] + "BBBB"]}
            yield like("signed by somebody else", "invalid_signature", params=secrets)


def google_play(known: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Pub/Sub's tokens do not cover the body, so its requests can carry a notification of Google Play."""
    subscription = {"version": "1.0", "notificationType": 2, "purchaseToken": "token-1"}
    notification = {"packageName": "com.example.app", "eventTimeMillis": str(MS), "subscriptionNotification": subscription}
    body = json.dumps({"message": {"messageId": "9001", "data": b64(json.dumps(notification))}})
    event = {"event_id": "9001", "event_type": "subscription.2", "entity_id": "sha256:" + hashlib.sha256(b"token-1").hexdigest()}
    for one in (one for one in known if one["provider"] == "google-pubsub"):
        request = {key: value for key, value in one.items() if key not in ("event_id", "event_type", "entity_id", "occurred_at", "ordering")}
        named = {"id": one["id"].replace("google-pubsub", "google-play"), "provider": "google-play", "body": body}
        yield request | named | (event if one["expect"] == "valid" else {})


def main():
    known = json.loads((pathlib.Path(__file__).parent / "vectors.json").read_text())
    made = [one for name, parts in SENDERS.items() for one in sender(name, *parts)]
    made += [*further(), *questions(), *completed(known), *google_play(known), *app_store.vectors(NOW, f"{HOST}/hooks/app-store")]
    print("[\n" + ",\n".join(json.dumps(one, ensure_ascii=False) for one in made) + "\n]")


if __name__ == "__main__":
    main()
