"""What handlers get, raise and return."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic

from ._scope import add_call

if TYPE_CHECKING:
    from typing_extensions import TypeVar, TypeVarTuple, Unpack

    Arguments = TypeVarTuple("Arguments")
    Payload_co = TypeVar("Payload_co", covariant=True, default=Any)
else:
    # Only a type checker needs the default, which `typing` lacks before Python 3.13.
    from typing import TypeVar

    Payload_co = TypeVar("Payload_co", covariant=True)


class Wait(Exception):
    """Rolls back. Sekali sends the event again soon, without using up an attempt."""


class Reject(Exception):
    """Rolls back, and makes the event a dead letter."""


@dataclass(frozen=True)
class Response:
    """A forward's answer to the provider, if it is to be other than a 200."""

    status: int
    body: str | bytes = b""
    content_type: str = "text/plain; charset=utf-8"


@dataclass(frozen=True)
class _Fields:
    """The fields of `Event`. They are not generic, so that `Event(payload={"a": 1}, …)` has an untyped payload too."""

    source: str
    tenant: str
    id: str
    type: str
    entity_type: str | None
    entity: str | None
    version: int | None
    time: datetime | None
    received_at: datetime
    attempt: int
    key: str
    """An idempotency key for other systems. It is the same on every retry. Each call of a task has its own."""
    headers: Mapping[str, str] = field(repr=False)
    payload: Any = field(repr=False)
    body: bytes = field(repr=False)
    waited: float = field(default=0.0, kw_only=True)
    """The seconds since a handler first raised `Wait` for this event, or 0."""


class Event(_Fields, Generic[Payload_co]):
    """An event whose signature Sekali has verified.

    `Event[T]` tells a type checker that the payload is a `T`, such as a `TypedDict`. Nothing is checked or converted
    at run time. The payload of a bare `Event` is `Any`.
    """

    if TYPE_CHECKING:

        @property
        def payload(self) -> Payload_co:
            """The parsed JSON or form, or None. Numbers with a fraction are `Decimal`."""

    @cached_property
    def json(self) -> Any:
        """A copy of the payload with floats for its fractions, so that `json.dumps` and JSON columns take it."""
        return json.loads(json.dumps(self.payload, default=float))

    def after(self, task: "Callable[[Event, Unpack[Arguments]], object]", *arguments: "Unpack[Arguments]") -> None:
        """Asks for `task(event, *arguments)` after the commit, at least once. The arguments are stored as JSON."""
        add_call(self.key, task, arguments)


def parse_json(text: bytes) -> Any:
    return json.loads(text, parse_float=Decimal)


def read_event(head: Mapping[str, Any], body: bytes) -> Event:
    try:
        payload = head["document"] if "document" in head else parse_json(body)
    except (json.JSONDecodeError, UnicodeDecodeError):
        payload = None
    names = ("source", "tenant", "id", "type", "entity_type", "entity", "version", "attempt", "key", "headers")
    return Event(
        **{name: head[name] for name in names},
        time=head["time"] and _parse_time(head["time"]),
        received_at=_parse_time(head["received_at"]),
        payload=payload,
        body=body,
        waited=(head.get("waited_ms") or 0) / 1000,
    )


def _parse_time(text: str) -> datetime:
    return datetime.fromisoformat(text.replace("Z", "+00:00"))
