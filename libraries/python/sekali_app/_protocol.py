"""Verifies Sekali's request, and writes the parts of the answer."""

import base64
import hashlib
import hmac
import json
import re
import sysconfig
import traceback
from collections.abc import Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any

from ._event import Response, parse_json

PROTOCOL = 1
PROTOCOL_OF_ACTIONS = 2
ACTIONS = ("inspect", "only", "rollback", "import", "latest")
TOLERANCE_SECONDS = 300
MAX_BODY_BYTES = 64 << 20
MAX_RESPONSE_BYTES = 64 << 10
_LIBRARIES = (str(Path(__file__).parent), sysconfig.get_path("stdlib"), "<")


class Refused(Exception):
    """The request is not one that Sekali has just sent to these handlers."""


class Unavailable(Exception):
    """No event can be handled at the moment, so this one is not to blame."""


def digest(*parts: str) -> str:
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def verify(
    secrets: Sequence[str], destination: str | None, signature: str, body: bytes, now: float
) -> tuple[dict[str, Any], bytes]:
    """Returns the request's head and the event's raw body."""
    signed = re.fullmatch(r"t=([0-9]{1,12}),v1=([0-9a-f]{64})", signature)
    if not signed:
        raise Refused('it has no Sekali-Signature; the destination needs kind = "app", or the forward format = "app"')
    text = f"sekali-app-v1\n{signed[1]}\n".encode() + body
    if not any(hmac.compare_digest(hmac.digest(key.encode(), text, "sha256").hex(), signed[2]) for key in secrets):
        raise Refused("the signature is wrong; Sekali and the application need the same secret")
    ahead = now - int(signed[1])
    if abs(ahead) > TOLERANCE_SECONDS:
        offset = f"{abs(ahead):.0f} s {'behind' if ahead < 0 else 'ahead'}"
        raise Refused(f"the signature has expired; the application's clock is {offset}")
    line, _, event_body = body.partition(b"\n")
    head: dict[str, Any] = parse_json(line)
    if head["sekali"] == PROTOCOL:
        head.pop("action", None)
    elif head["sekali"] != PROTOCOL_OF_ACTIONS or head.get("action") not in ACTIONS:
        raise Refused("it has a newer form; upgrade sekali-app")
    if destination not in (None, head["destination"]):
        raise Refused(f"it is for the destination {head['destination']}, not for {destination}")
    return head, event_body


def write_response(value: object) -> dict[str, Any]:
    """Turns what a handler returned into the answer to the provider."""
    if isinstance(value, tuple):
        raise TypeError("it returned a tuple; for a status, return sekali_app.Response(status, body)")
    if isinstance(value, str | bytes):
        value = Response(200, value)
    elif not isinstance(value, Response):
        value = Response(200, json.dumps(value, default=_write_decimal, allow_nan=False), "application/json")
    if not 200 <= value.status <= 599:
        raise ValueError(f"{value.status} is not the status of a response")
    body = value.body.encode() if isinstance(value.body, str) else value.body
    if len(body) > MAX_RESPONSE_BYTES:
        raise ValueError("the response is longer than the 64 KiB that Sekali stores")
    return {"status": value.status, "content_type": value.content_type, "body": base64.b64encode(body).decode()}


def _write_decimal(value: object) -> float | str:
    if not isinstance(value, Decimal):
        raise TypeError(f"a handler returned a {type(value).__name__}; return JSON data, text or a Response")
    return float(value) if Decimal(repr(float(value))) == value else str(value)


def write_error(error: Exception, handler: str | None) -> dict[str, Any]:
    """Describes an error. Its place is the innermost line of the application's own code."""
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if not frame.filename.startswith(_LIBRARIES) and "-packages" not in frame.filename]
    return {
        "handler": handler,
        "type": type(error).__name__,
        "message": str(error)[:1000].encode(errors="replace").decode(),
        "place": f"{'/'.join(Path(own[-1].filename).parts[-2:])}:{own[-1].lineno}" if own else None,
    }
