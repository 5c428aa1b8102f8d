"""Decides before the transaction which handlers want an event, and which positions and locks they need."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal
from uuid import UUID

from ._event import Event
from ._protocol import digest
from ._request import Outcome, Request, read_outcome

OfEvent = Callable[[Event], object]
DEFAULT_GROUP = "default"


@dataclass(frozen=True)
class Handler:
    kind: Literal["each", "latest", "after"]
    name: str
    function: Callable[..., object]
    source: str
    types: Sequence[str]
    when: OfEvent | None = None
    prepare: OfEvent | None = None
    lock: OfEvent | None = None
    group: str | None = None
    by: OfEvent | None = None


@dataclass
class Plan:
    inside: list[Handler] = field(default_factory=list)
    """The `each` and `latest` handlers."""
    after: list[Handler] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    positions: dict[str, str] = field(default_factory=dict)
    locks: set[str] = field(default_factory=set)
    watched_locks: dict[str, str] = field(default_factory=dict)
    """The locks of handlers that have a `prepare`, each with the name of the first such handler."""
    default_lock: str | None = None
    """The lock of the event's customer or entity, if a handler has no `lock` and no other takes that one."""
    errors: dict[str, Exception] = field(default_factory=dict)
    """The errors of `when`, `by` and `lock`, by handler. They count only if that handler still has to run."""

    def add_lock(self, handler: Handler, key: object) -> None:
        if key is None:
            return
        lock = _lock_id(key)
        self.locks.add(lock)
        if handler.prepare:
            self.watched_locks.setdefault(lock, handler.name)

    def add_default_lock(self, head: Mapping[str, Any]) -> None:
        key = head.get("customer") or head["entity"]
        is_needed = any(handler.lock is None for handler in self.inside)
        if key and is_needed and _lock_id(key) not in self.locks:
            self.default_lock = _lock_id(key)
            self.locks.add(self.default_lock)

    def repeat(self, key: str, stored: str) -> Outcome:
        """Returns the outcome for an event that has a receipt."""
        if not stored:
            raise RuntimeError(
                "an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. "
                f"Undo that part, then delete the row {key} from sekali_receipts"
            )
        outcome = read_outcome(stored)
        known = outcome.ran + outcome.late
        outcome.missed = [handler.name for handler in self.inside if known and handler.name not in known]
        outcome.duplicate = True
        return outcome


def position_key(head: Mapping[str, Any], group: str, by: str | None) -> str:
    """A named group is shared by all sources and destinations. The default group is not."""
    owner = (head["destination"], head["source"]) if group == DEFAULT_GROUP else ("", "")
    return digest(group, *owner, *(("entity", head["order"]["entity"]) if by is None else ("by", by)))


async def make_plan(request: Request, matching: Sequence[Handler]) -> Plan:
    """A function that matches twice runs once, if the `when` of either registration is true."""
    plan = Plan()
    chosen: dict[str, Handler] = {}
    for handler in matching:
        if handler.name in chosen:
            continue
        try:
            if handler.when and not await request.call(handler.name, handler.when, request.event):
                continue
            if handler.kind == "latest" and request.action != "inspect":
                plan.positions[handler.name] = await _position(request, handler)
            if handler.lock and request.action != "inspect":
                plan.add_lock(handler, await request.call(handler.name, handler.lock, request.event))
        except Exception as error:
            plan.errors[handler.name] = error
        chosen[handler.name] = handler
    request.running = None
    plan.inside = [handler for handler in chosen.values() if handler.kind != "after"]
    plan.after = [handler for handler in chosen.values() if handler.kind == "after"]
    plan.skipped = list(dict.fromkeys(handler.name for handler in matching if handler.name not in chosen))
    plan.add_default_lock(request.head)
    return plan


async def _position(request: Request, handler: Handler) -> str:
    by = await request.call(handler.name, handler.by, request.event) if handler.by else None
    if handler.by and (by == "" or not isinstance(by, str | int | UUID)):
        raise ValueError("by= must return a text, an integer or a UUID")
    if not handler.by and request.event.entity is None:
        raise ValueError("the event has no entity to be ordered by; pass by=, or set the source's map.entity_id")
    return position_key(request.head, handler.group or DEFAULT_GROUP, None if by is None else str(by))


def _lock_id(key: object) -> str:
    if isinstance(key, str) and key:
        return digest("lock", key)
    if isinstance(key, int | UUID) and not isinstance(key, bool):
        return digest("lock", str(int(key) if isinstance(key, int) else key))
    raise ValueError("lock= must return a text that is not empty, an integer, a UUID or None")
