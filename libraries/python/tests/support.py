"""Sends the requests that `deliver` does not make, and returns their whole answer."""

import hashlib
import hmac
import json
import time

SECRET = "fake-app-secret-for-tests"


def digest(*parts):
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def signed(id="one", payload=None, repeat="", **fields):
    """Returns a signature and a body. Events are ordered by their id."""
    head = {
        "sekali": 2 if "action" in fields else 1,
        "destination": "app",
        "key": digest(id, repeat),
        "first_key": digest(id, "") if repeat else None,
        "latest_only": False,
        "wants_response": False,
        "source": "shop",
        "tenant": "",
        "id": id,
        "type": "paid",
        "entity": "entity",
        "received_at": "2026-01-01T00:00:00.000000Z",
        "attempt": 1,
        "headers": {},
        "order": {"entity": digest("entity"), "position": id, "time": id},
        **dict.fromkeys(("once_key", "entity_type", "version", "time")),
    }
    now, body = int(time.time()), f"{json.dumps(head | fields)}\n{json.dumps(payload)}"
    signature = hmac.digest(SECRET.encode(), f"sekali-app-v1\n{now}\n{body}".encode(), "sha256").hex()
    return f"t={now},v1={signature}", body.encode()


def send(webhooks, *arguments, **fields):
    return json.loads(webhooks.answer(*signed(*arguments, **fields))[1])


async def send_async(webhooks, *arguments, **fields):
    return json.loads((await webhooks._answer(*signed(*arguments, **fields)))[1])


def pick(answer, *names):
    return tuple(answer[name] for name in names)
