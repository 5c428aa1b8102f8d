"""Delivers an event to the handlers without a server."""

import json
import secrets
from dataclasses import replace
from datetime import datetime, timezone
from decimal import Decimal
from typing import TYPE_CHECKING, Any, TypedDict

from ._changes import STATE_TYPE
from ._handlers import BaseHandlers
from ._protocol import digest
from ._request import Outcome
from ._run import Run

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["Outcome", "deliver", "deliver_async"]


class Options(TypedDict, total=False):
    id: str
    """By default, events with the same type and payload have the same id. Each `sekali.customer` has a new one."""
    entity: str
    """By default, all events are about one entity. A `sekali.customer` is about its customer."""
    time: datetime
    """By default, each event is newer than the one before."""
    version: int
    tenant: str
    waited: float
    """The event's `waited`, in seconds."""
    forward: bool
    """Whether a handler's return value becomes `Outcome.response`."""


def deliver(handlers: BaseHandlers, source: str, type: str, payload: object, **options: "Unpack[Options]") -> Outcome:
    """Runs handlers and tasks as for a real request, and raises what they raise. A transaction may be open."""
    return handlers._wait_for(deliver_async(handlers, source, type, payload, **options))


async def deliver_async(
    handlers: BaseHandlers, source: str, type: str, payload: object, **options: "Unpack[Options]"
) -> Outcome:
    """The same for `AsyncHandlers`."""
    outcome = await _start(handlers, source, type, payload, options).finish()
    # A receipt from an earlier test must not look like a run.
    return replace(outcome, ran=[], late=[]) if outcome.duplicate else outcome


def _start(handlers: BaseHandlers, source: str, type: str, payload: object, options: Options) -> Run:
    body = payload if isinstance(payload, bytes) else json.dumps(payload, default=Decimal.__float__).encode()
    if type == STATE_TYPE:
        options = {"id": f"state_{secrets.token_hex(12)}", "entity": json.loads(body)["customer"]["id"], **options}
    now = datetime.now(timezone.utc)
    at = options.get("time", now).astimezone(timezone.utc).isoformat(timespec="microseconds")
    tenant, entity, version = options.get("tenant", ""), options.get("entity", "entity"), options.get("version")
    event_id = options.get("id") or digest(type, body.hex())[:24]
    head: dict[str, Any] = {
        "destination": "test",
        "key": digest(source, tenant, event_id, "", "test"),
        "first_key": None,
        "once_key": digest(source, tenant, event_id),
        "latest_only": False,
        "wants_response": options.get("forward", False),
        "source": source,
        "tenant": tenant,
        "id": event_id,
        "type": type,
        "entity_type": "",
        "entity": entity,
        "version": version,
        "time": at,
        "received_at": now.isoformat(),
        "attempt": 1,
        "waited_ms": round(options.get("waited", 0) * 1000),
        "headers": {},
        "order": {"entity": digest(source, tenant, entity), "position": f"{version or 0:019}{at}", "time": at + entity},
    }
    return handlers._start(head, body, is_test=True)
