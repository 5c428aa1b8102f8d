"""Runs the handlers of one event.

The code is asynchronous, so that it exists once. With a synchronous database layer it never suspends.
"""

import asyncio
import hashlib
import inspect
import json
import random
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Literal
from uuid import UUID

from . import _store as store
from ._event import Event, Reject, Response, Wait, read_event
from ._protocol import write_response

MAX_TRIES = 8
DEFAULT_GROUP = "default"


@dataclass(frozen=True)
class Handler:
    kind: Literal["each", "latest", "after"]
    name: str
    function: Callable[..., object]
    source: str
    types: Sequence[str]
    prepare: Callable[[Event], object] | None = None
    group: str | None = None
    by: Callable[[Event], object] | None = None


@dataclass
class Outcome:
    """What the handlers did with an event. The lists hold their names."""

    ran: list[str] = field(default_factory=list)
    late: list[str] = field(default_factory=list)
    missed: list[str] = field(default_factory=list)
    """Handlers that were added after the event had been handled."""
    duplicate: bool = False
    response: dict[str, Any] | None = None


@dataclass(frozen=True)
class Database:
    begin: Callable[[], AbstractAsyncContextManager[store.Transaction]]
    is_async: bool
    once_table: str | None
    convert_response: Callable[[object], object]
    release: Callable[[], None]


def digest(*parts: str) -> str:
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


def position_key(head: Mapping[str, Any], group: str, by: str | None) -> str:
    """A named group is shared by all sources and destinations. The default group is not."""
    owner = (head["destination"], head["source"]) if group == DEFAULT_GROUP else ("", "")
    return digest(group, *owner, *(("entity", head["order"]["entity"]) if by is None else ("by", by)))


class Run:
    def __init__(self, database: Database, handlers: Sequence[Handler], head: Mapping[str, Any], body: bytes) -> None:
        self.database, self.head, self.event = database, head, read_event(head, body)
        self.inside = [handler for handler in handlers if handler.kind != "after"]
        self.after = [handler for handler in handlers if handler.kind == "after"]
        self.outcome = Outcome()
        self.running: str | None = None
        """The handler that is to blame for an error."""
        self.has_reached_tables = False

    async def finish(self) -> Outcome:
        if self.inside and not (any(handler.prepare for handler in self.inside) and await self._was_handled()):
            keys = {handler.name: await self._key(handler) for handler in self.inside if handler.kind == "latest"}
            prepared = {h.name: (await self._call(h, h.prepare),) for h in self.inside if h.prepare}
            if prepared or any(handler.by for handler in self.inside):
                self.database.release()
            self.outcome = await self._commit(keys, prepared)
        await self._run_after()
        return self.outcome

    async def _was_handled(self) -> bool:
        async with self.database.begin() as tx:
            stored = await store.read_receipt(tx, self.event.key)
        if stored is not None:
            self.outcome = self._repeat(stored)
        return stored is not None

    async def _key(self, handler: Handler) -> str:
        by = await self._call(handler, handler.by) if handler.by else None
        self.running = handler.name
        if handler.by and (by == "" or not isinstance(by, str | int | UUID)):
            raise ValueError("by= must return a text, an integer or a UUID")
        if not handler.by and self.event.entity is None:
            raise ValueError("the event has no entity to be ordered by; pass by=, or set the source's map.entity_id")
        self.running = None
        return position_key(self.head, handler.group or DEFAULT_GROUP, None if by is None else str(by))

    async def _commit(self, keys: Mapping[str, str], prepared: Mapping[str, tuple[object]]) -> Outcome:
        tries = 1
        while True:
            try:
                async with self.database.begin() as tx:
                    return await self._apply(tx, keys, prepared)
            except Exception as error:
                if tries == MAX_TRIES or not store.is_conflict(error):
                    raise
            pause, tries, self.running = random.uniform(0, 0.005 * 2**tries), tries + 1, None
            await asyncio.sleep(pause) if self.database.is_async else time.sleep(pause)

    async def _apply(
        self, tx: store.Transaction, keys: Mapping[str, str], prepared: Mapping[str, tuple[object]]
    ) -> Outcome:
        key, token, outcome = self.event.key, secrets.token_hex(16), Outcome()
        if not await store.open_receipt(tx, key, token):
            return self._repeat(await store.read_receipt(tx, key) or "")
        if self.head["latest_only"] and await store.read_receipt(tx, self.head["first_key"]) is None:
            raise Wait("its order has changed, but its handlers have not run yet")
        if self.head["first_key"] and not self.head["latest_only"]:
            # A forced replay may be the event's first run.
            await store.open_receipt(tx, self.head["first_key"], "", "{}")
        if self.database.once_table and self.head["once_key"]:
            outcome.duplicate = await self._was_forwarded(tx, self.database.once_table, self.head["once_key"])
        self.has_reached_tables = True
        # In sorted order, so that two events cannot wait for each other.
        own_keys = {keys[handler.name] for handler in self.inside if handler.by}
        is_newest = {one: await self._advance(tx, one, token, one in own_keys) for one in sorted({*keys.values()})}
        for handler in [] if outcome.duplicate else self.inside:
            if handler.kind == "latest" and not is_newest[keys[handler.name]]:
                outcome.late.append(handler.name)
                continue
            value = await self._call(handler, handler.function, *tx.arguments, *prepared.get(handler.name, ()))
            self.running = handler.name
            outcome.response = self._respond(self.database.convert_response(value)) or outcome.response
            self.running = None
            outcome.ran.append(handler.name)
        stored = json.dumps({"ran": outcome.ran, "late": outcome.late, "response": outcome.response})
        problem = "the transaction ended before the commit, so nothing is stored. "
        problem += "A handler may have caught a database error without a savepoint"
        try:
            has_receipt = await store.close_receipt(tx, key, token, stored)
        except Exception as error:
            raise RuntimeError(f"{problem}: {error}") from error
        if has_receipt:
            return outcome
        if tx.dialect == "mysql":
            raise RuntimeError(problem)
        # Every retry would store those writes again.
        raise Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint")

    async def _was_forwarded(self, tx: store.Transaction, table: str, once_key: str) -> bool:
        """Returns whether an earlier handler has stored the key. A mark tells the keys that the library adds."""
        mark = digest("once", once_key)
        if await tx.fetch(f"select idempotency_key from {table} where idempotency_key = ?", [once_key]):
            return await store.read_receipt(tx, mark) is None
        await tx.execute(f"insert into {table} (idempotency_key) values (?)", [once_key])
        await store.open_receipt(tx, mark, "", "{}")
        return False

    async def _advance(self, tx: store.Transaction, key: str, token: str, is_own_key: bool) -> bool:
        order = self.head["order"]
        # A position remembers one entity. Times need not agree with versions, so each entity gets a position too.
        keys = [digest(key, order["entity"]), key] if is_own_key and self.event.version is not None else [key]
        for one in keys:
            if not await store.advance(tx, one, token, order):
                return False
        return True

    def _respond(self, value: object) -> dict[str, Any] | None:
        wants_response = self.head["wants_response"]
        if isinstance(value, Response) and value.status >= (500 if wants_response else 400):
            raise ValueError(f"it returned the status {value.status}; to fail, raise an error, Wait or Reject")
        return write_response(value) if wants_response and value is not None else None

    def _repeat(self, stored: str) -> Outcome:
        self.has_reached_tables = True
        if not stored:
            raise RuntimeError(
                "an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. "
                f"Undo that part, then delete the row {self.event.key} from sekali_receipts"
            )
        outcome = Outcome(**json.loads(stored), duplicate=True)
        known = outcome.ran + outcome.late
        outcome.missed = [handler.name for handler in self.inside if known and handler.name not in known]
        return outcome

    async def _run_after(self) -> None:
        """Runs each that has no mark yet. One that fails does not hold up the others."""
        errors: list[tuple[str, Exception]] = []
        for handler in self.after:
            mark = digest(self.event.key, handler.name)
            async with self.database.begin() as tx:
                is_done = await store.read_receipt(tx, mark) is not None
            self.has_reached_tables = True
            if not is_done:
                try:
                    await self._call(handler, handler.function)
                except Exception as error:
                    errors.append((handler.name, error))
                    continue
                finally:
                    self.database.release()
                async with self.database.begin() as tx:
                    for key in filter(None, (self.event.key, self.head["first_key"])):
                        await store.open_receipt(tx, digest(key, handler.name), "", "{}")
            self.outcome.ran.append(handler.name)
        if errors:
            self.running, first = errors[0]
            raise first

    async def _call(self, handler: Handler, function: Callable[..., object], *arguments: object) -> object:
        self.running = handler.name
        value = function(self.event, *arguments)
        if inspect.isawaitable(value) and self.database.is_async:
            value = await value
        if inspect.isawaitable(value) or inspect.isgenerator(value) or inspect.isasyncgen(value):
            raise TypeError("it returned without having run; a synchronous database needs a plain function")
        self.running = None
        return value
