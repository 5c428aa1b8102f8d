"""What a handler of a customer's state says that it has changed."""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, TypeGuard

from ._event import Response
from ._protocol import write_response

STATE_TYPE = "sekali.customer"
MAX_CHANGES = 50
MAX_CHANGE_LENGTH = 200
"""JSON needs at most six bytes for a character, so the longest list fits into a response."""


def is_state(head: Mapping[str, Any]) -> bool:
    """Returns whether the event is a customer's state. A forward's type is chosen by the provider."""
    return bool(head["type"] == STATE_TYPE and head["destination"] != "forward")


def is_changes(value: object) -> TypeGuard[list[str]]:
    """Any other value may be returned by accident, and may be a record that Sekali must not get."""
    return isinstance(value, list) and all(isinstance(change, str) for change in value)


def write_changes(changes: Sequence[str]) -> dict[str, Any]:
    """Returns the answer's `response`. A long list is cut, so that it cannot fail the event."""
    if len(changes) > MAX_CHANGES:
        changes = [*changes[: MAX_CHANGES - 1], f"and {len(changes) - MAX_CHANGES + 1} more"]
    text = json.dumps([change[:MAX_CHANGE_LENGTH] for change in changes], ensure_ascii=False)
    return write_response(Response(200, text.encode(errors="replace"), "application/json"))


def read_changes(response: Mapping[str, Any] | None) -> list[str] | None:
    try:
        value = json.loads(base64.b64decode(response["body"])) if response else None
    except ValueError:
        return None
    return value if is_changes(value) else None
