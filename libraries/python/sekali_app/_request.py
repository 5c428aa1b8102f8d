"""One request from Sekali, and what the steps that handle it share."""

import inspect
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any

from . import _store as store
from ._calls import Tasks
from ._changes import read_changes
from ._event import Event, read_event


@dataclass
class Outcome:
    """What the handlers did with an event. The lists hold their names."""

    ran: list[str] = field(default_factory=list)
    late: list[str] = field(default_factory=list)
    missed: list[str] = field(default_factory=list)
    """Handlers that were added after the event had been handled."""
    duplicate: bool = False
    response: dict[str, Any] | None = None
    skipped: list[str] = field(default_factory=list)
    """Handlers whose `when` was false."""
    tasks: list[str] = field(default_factory=list)
    """The task of each call that has run this time."""

    @property
    def changes(self) -> list[str] | None:
        """What the handlers of a customer's state have returned, or None if none has returned a list of strings."""
        return read_changes(self.response)


def write_outcome(outcome: Outcome) -> str:
    """Returns the text of a receipt. Every library reads it, so it gets no further field."""
    return json.dumps({"ran": outcome.ran, "late": outcome.late, "response": outcome.response})


def read_outcome(text: str) -> Outcome:
    stored = json.loads(text)
    return Outcome(stored.get("ran", []), stored.get("late", []), response=stored.get("response"))


@dataclass(frozen=True)
class Database:
    """The application's database layer."""

    begin: Callable[[], AbstractAsyncContextManager[store.Transaction]]
    is_async: bool
    is_strict: bool
    needs_hook: bool
    hook_error: Exception | None
    once_table: str | None
    convert_response: Callable[[object], object]
    end_reads: Callable[[], Awaitable[None]]
    release: Callable[[], Awaitable[None]]


class Request:
    def __init__(self, database: Database, tasks: Tasks, head: Mapping[str, Any], body: bytes) -> None:
        self.database, self.tasks, self.head, self.event = database, tasks, head, read_event(head, body)
        self.action: str | None = head.get("action")
        self.base: str = head["first_key"] if head["latest_only"] else head["key"]
        """The key under which the event's calls are stored."""
        self.running: str | None = None
        """The handler or task that is to blame for an error."""
        self.has_reached_tables = False
        self.beside: set[str] = set()
        self.outside: set[str] = set()

    async def call(self, name: str, function: Callable[..., object], event: Event, *arguments: object) -> object:
        """Calls a function of the application, on behalf of the handler or task `name`."""
        self.running = name
        value = function(event, *arguments)
        if inspect.isawaitable(value) and self.database.is_async:
            value = await value
        if inspect.isawaitable(value) or inspect.isgenerator(value) or inspect.isasyncgen(value):
            if inspect.iscoroutine(value):
                value.close()
            remedy = "await it" if self.database.is_async else "a synchronous database needs a plain function"
            raise TypeError(f"it returned without having run; {remedy}")
        self.running = None
        return value
