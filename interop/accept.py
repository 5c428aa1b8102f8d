"""Reads signed requests, one a line, and has each provider's own SDK verify them. `--tamper` changes a byte of each
body that was accepted, or expects another token where that is all there is, and demands that it is refused then."""

import asyncio
import json
import re
import sys
import urllib.parse
from types import SimpleNamespace

import braintree
import razorpay
from Adyen.util import is_valid_hmac_notification, is_valid_hmac_payload
from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from hubspot.utils.signature import Signature as HubSpotSignature
from huggingface_hub import _webhooks_server as huggingface_server
from linebot.v3.webhook import SignatureValidator
from mailgun.security import SecurityGuard
from mollie.utils.webhooks import SignatureValidator as MollieValidator
from paddle_billing.Notifications import Secret, Verifier
from sendgrid.helpers.eventwebhook import EventWebhook
from slack_sdk.signature import SignatureVerifier
from square.utils.webhooks_helper import verify_signature as square_verify
from standardwebhooks.webhooks import Webhook as StandardWebhook
from stripe import Webhook as StripeWebhook
from svix.webhooks import Webhook as SvixWebhook
from twilio.request_validator import RequestValidator


class Form(dict):
    """A form whose names may repeat, with the method by which Twilio's SDK asks for all values."""

    def getlist(self, name):
        return self[name]


def twilio(r, h):
    form = Form(urllib.parse.parse_qs(r["body"], keep_blank_values=True))
    params = r["body"] if "bodySHA256=" in r["url"] else form
    return RequestValidator(r["secret"]).validate(r["url"], params, h["x-twilio-signature"])


def paddle(r, h):
    request = SimpleNamespace(headers={"Paddle-Signature": h["paddle-signature"]}, body=r["body"].encode())
    # Its 5 seconds are too few for two languages after one another on a busy machine.
    return Verifier(300).verify(request, Secret(r["secret"]))


def adyen(r, h):
    if "hmacsignature" in h:
        return is_valid_hmac_payload(h["hmacsignature"], r["secret"], r["body"].encode())
    return is_valid_hmac_notification(json.loads(r["body"]), r["secret"])


def mailgun(r, h):
    signed = json.loads(r["body"])["signature"]
    return SecurityGuard.verify_webhook(r["secret"], signed["token"], signed["timestamp"], signed["signature"])


def cloudevents(r, h):
    """No signature: that the SDK reads it as an event, and that the token is the one that was given."""
    event = from_http_event(HTTPMessage(h, r["body"].encode()))
    return bool(event.get_id()) and h["authorization"] == f"Bearer {r['secret']}"


def braintree_gateway(secret, settings):
    keys = {"merchant_id": "fake", "public_key": settings["public_key"], "private_key": secret}
    return braintree.BraintreeGateway(braintree.Configuration(environment=braintree.Environment.Sandbox, **keys))


def braintree_accepts(r, h):
    form = dict(urllib.parse.parse_qsl(r["body"]))
    gateway = braintree_gateway(r["secret"], r["settings"])
    return gateway.webhook_notification.parse(form["bt_signature"], form["bt_payload"]) is not None


def huggingface(r, h):
    """What its server puts before every receiver; the server itself wants a user interface."""
    huggingface_server._load_fastapi()
    guarded = huggingface_server._wrap_webhook_to_check_secret(lambda: "taken", r["secret"])
    return asyncio.run(guarded(SimpleNamespace(headers=h))) == "taken"


# Every check is true, or false, or raises.
CHECKS = {
    "stripe": lambda r, h: StripeWebhook.construct_event(r["body"], h["stripe-signature"], r["secret"]) is not None,
    # It returns nothing, and raises where it does not fit.
    "svix": lambda r, h: SvixWebhook(r["secret"]).verify(r["body"], h) is None,
    "standard-webhooks": lambda r, h: StandardWebhook(r["secret"]).verify(r["body"], h) is not None,
    "twilio": twilio,
    "slack": lambda r, h: SignatureVerifier(r["secret"]).is_valid_request(r["body"], h),
    "razorpay": lambda r, h: razorpay.Client(auth=("x", "y")).utility.verify_webhook_signature(
        r["body"], h["x-razorpay-signature"], r["secret"]
    ),
    "line": lambda r, h: SignatureValidator(r["secret"]).validate(r["body"], h["x-line-signature"]),
    "paddle": paddle,
    "adyen": adyen,
    "hubspot": lambda r, h: HubSpotSignature.is_valid(
        h["x-hubspot-signature-v3"], r["secret"], r["body"], r["url"],
        signature_version="v3", timestamp=h["x-hubspot-request-timestamp"],
    ),
    "mailgun": mailgun,
    "mollie": lambda r, h: MollieValidator.validate(r["body"], r["secret"], h["x-mollie-signature"]),
    "sendgrid": lambda r, h: EventWebhook(r["secret"]).verify_signature(
        r["body"], h["x-twilio-email-event-webhook-signature"], h["x-twilio-email-event-webhook-timestamp"]
    ),
    "square": lambda r, h: square_verify(
        request_body=r["body"], signature_header=h["x-square-hmacsha256-signature"],
        signature_key=r["secret"], notification_url=r["url"],
    ),
    "cloudevents": cloudevents,
    "braintree": braintree_accepts,
    "huggingface": huggingface,
}
# Checked by accept.mjs only.
ELSEWHERE = {
    "github", "bigcommerce", "chargebee", "clerk", "coinbase-commerce", "contentful", "discord", "easypost",
    "gocardless", "linear", "notion", "openai", "render", "resend", "sanity", "shopify", "supabase", "telnyx",
    "vonage", "webflow", "workos", "zoom",
}  # fmt: skip
TOKENS = {"cloudevents", "huggingface"}  # no changed body is noticed


def accepted(request):
    headers = {name.lower(): value for name, value in request["headers"].items()}
    return CHECKS[request["preset"]](request, headers)


def tampered(request):
    if request["preset"] in TOKENS:
        return {**request, "secret": request["secret"] + "x"}
    # Braintree's signature may stand before what it signs.
    start = max(0, request["body"].find("bt_payload="))
    rest = re.sub("[0-9]", lambda digit: str((int(digit[0]) + 1) % 10), request["body"][start:], count=1)
    body = request["body"][:start] + rest
    if body == request["body"]:
        raise SystemExit(f"{request['id']} has no digit to change")
    return {**request, "body": body}


def judge(request):
    try:
        return bool(accepted(request)), None
    except Exception as problem:  # every SDK has its own
        return False, f"{type(problem).__name__}: {problem}"


def main(tampers):
    missing = set(CHECKS)
    failed = False
    for line in sys.stdin:
        request = json.loads(line)
        preset = request["preset"]
        if preset in CHECKS:
            missing.discard(preset)
            taken, error = judge(request)
            failed |= not taken
            if tampers and not taken:
                error = f"refused before it was changed: {error}"
            if tampers and taken:
                taken, error = judge(tampered(request))
                failed |= taken
        else:
            is_known = preset in ELSEWHERE
            failed |= not is_known
            taken, error = None, "not checked here" if is_known else "no such check"
        print(json.dumps({"id": request["id"], "accepted": taken, "error": error}))
    if missing:
        print(f"accept.py: not run: {', '.join(sorted(missing))}", file=sys.stderr)
    sys.exit(1 if failed or missing else 0)


if __name__ == "__main__":
    main("--tamper" in sys.argv)
