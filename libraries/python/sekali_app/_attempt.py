"""The work of an event's transaction: its locks, its receipt, its positions and its handlers."""

import secrets
from collections.abc import Mapping
from functools import partial
from typing import Any

from . import _store as store
from ._calls import CallWriter
from ._changes import is_changes, is_state, write_changes
from ._event import Reject, Response, Wait
from ._plan import Handler, Plan
from ._protocol import Unavailable, digest, write_response
from ._request import Outcome, Request, read_outcome, write_outcome
from ._scope import Scope


class Attempt:
    """One transaction, whose locks are taken. After a deadlock, another attempt starts from nothing."""

    def __init__(self, request: Request, plan: Plan, prepared: Mapping[str, object], tx: store.Transaction) -> None:
        self.request, self.plan, self.prepared, self.tx = request, plan, prepared, tx
        self.head, self.event, self.token = request.head, request.event, secrets.token_hex(16)
        self.calls = CallWriter(tx, request.tasks, request.event, request.base)
        self._is_newest: dict[str, bool] = {}
        """Whether the event has moved each position that it has tried so far."""
        self._changes: list[str] = []

    async def run_all(self) -> Outcome:
        tx, key, first_key = self.tx, self.event.key, self.head["first_key"]
        if not await self._take_receipt():
            return self.plan.repeat(key, await store.read_receipt(tx, key) or "")
        is_forced = first_key and not self.head["latest_only"]
        if is_forced:
            # A forced replay may be the event's first run.
            await store.open_receipt(tx, first_key, "", "{}")
        elif self.head["latest_only"] and not self.request.action and await store.read_receipt(tx, first_key) is None:
            raise Wait("its order has changed, but its handlers have not run yet")
        was_forwarded = await self._was_forwarded()
        outcome = await self._run_handlers(was_forwarded)
        await self._close_receipt(key, outcome)
        if is_forced:
            await self._add_to_receipt(first_key, outcome)
        return outcome

    async def run_missed(self) -> Outcome:
        """Runs the plan's one handler if the receipt names only others, and adds its name."""
        await self._take_receipt()
        stored = await store.read_receipt(self.tx, self.event.key)
        earlier = Outcome() if stored is None else self.plan.repeat(self.event.key, stored)
        if not earlier.missed:
            return earlier
        # If the handler commits a part of its work, this receipt stays empty, and stops the next
        # try.
        own_key = digest(self.event.key, "only", self.head["handler"])
        if not await store.open_receipt(self.tx, own_key, self.token):
            return self.plan.repeat(own_key, await store.read_receipt(self.tx, own_key) or "")
        outcome = await self._run_handlers(was_forwarded=False)
        await self._close_receipt(own_key, outcome)
        await self._add_to_receipt(self.event.key, outcome)
        return outcome

    async def _take_receipt(self) -> bool:
        """Inserts the receipt, or locks it for `only`. That statement also shows whether the hook sees statements."""
        probe, database = Scope(self.event.key, self.tx.connection), self.request.database
        with probe.entered():
            if self.request.action == "only":
                is_taken = await store.lock_receipt(self.tx, self.event.key, self.token)
            else:
                is_taken = await self._open_receipt()
        if database.needs_hook and probe.connection is not None and not probe.has_seen_connection:
            cause = database.hook_error or "it did not see the library's own statement"
            raise Unavailable(f"strict cannot work, because the hook that watches statements does not: {cause}")
        self.request.has_reached_tables |= not is_taken
        return is_taken

    async def _open_receipt(self) -> bool:
        """Inserts the receipt. On PostgreSQL, the usual event moves its first position in the same statement."""
        tx, key, positions = self.tx, self.event.key, self.plan.positions.values()
        is_usual = not self.head["first_key"] and not any(handler.by for handler in self.plan.inside)
        if tx.dialect != "postgresql" or not positions or not is_usual:
            return await store.open_receipt(tx, key, self.token)

        first = min(positions)
        try:
            is_new, is_newest = await store.open_and_advance(tx, key, first, self.token, self.head["order"])
        except Exception as error:
            # One busy entity must not pause the destination.
            self.request.has_reached_tables |= store.is_contention(error)
            raise
        self._is_newest[first] = is_newest
        return is_new

    async def _was_forwarded(self) -> bool:
        """Returns whether an earlier handler has stored the key. A mark tells the keys that the library adds."""
        table, once_key = self.request.database.once_table, self.head["once_key"]
        if not table or not once_key:
            return False
        mark = digest("once", once_key)
        if await self.tx.fetch(f"select idempotency_key from {table} where idempotency_key = ?", [once_key]):
            return await store.read_receipt(self.tx, mark) is None
        await self.tx.execute(f"insert into {table} (idempotency_key) values (?)", [once_key])
        await store.open_receipt(self.tx, mark, "", "{}")
        return False

    async def _run_handlers(self, was_forwarded: bool) -> Outcome:
        self.request.has_reached_tables = True
        keys, outcome = self.plan.positions, Outcome(duplicate=was_forwarded)
        own_keys = {keys[handler.name] for handler in self.plan.inside if handler.by}
        # In sorted order, so that two events cannot wait for each other.
        for key in sorted({*keys.values()} - self._is_newest.keys()):
            self._is_newest[key] = await self._advance(key, key in own_keys)
        for handler in [] if was_forwarded else self.plan.inside:
            if handler.kind == "latest" and not self._is_newest[keys[handler.name]]:
                outcome.late.append(handler.name)
            else:
                outcome.response = await self._run_handler(handler) or outcome.response
                outcome.ran.append(handler.name)
        return outcome

    async def _advance(self, key: str, is_own_key: bool) -> bool:
        order = self.head["order"]
        # A position remembers one entity.
        # Times need not agree with versions, so each entity gets a position too.
        keys = [digest(key, order["entity"]), key] if is_own_key and self.event.version is not None else [key]
        for one in keys:
            if not await store.advance(self.tx, one, self.token, order):
                return False
        return True

    async def _run_handler(self, handler: Handler) -> dict[str, Any] | None:
        """Returns the handler's answer to the provider, or a state's changes so far, if it has returned any."""
        request, name = self.request, handler.name
        add_call = (lambda *_: None) if request.action == "import" else partial(self.calls.add, name)
        scope = Scope(self.event.key, self.tx.connection, request.database.is_strict, add_call)
        arguments = (*self.tx.arguments, *([self.prepared[name]] if handler.prepare else []))
        try:
            with scope.entered():
                value = await request.call(name, handler.function, self.event, *arguments)
                request.running = name
                # At the commit, the hook could no longer tell whose writes these are.
                await self.tx.flush()
        finally:
            request.beside |= {name} if scope.wrote_beside else set()
            request.outside |= {name} if scope.used_outside else set()
        response = self._respond(handler, request.database.convert_response(value))
        request.running = None
        return response

    def _respond(self, handler: Handler, value: object) -> dict[str, Any] | None:
        if is_state(self.head) and handler.kind == "latest" and is_changes(value):
            self._changes += value
            return write_changes(self._changes)

        wants_response = self.head["wants_response"] and not is_state(self.head)
        if isinstance(value, Response) and value.status >= (500 if wants_response else 400):
            raise ValueError(f"it returned the status {value.status}; to fail, raise an error, Wait or Reject")
        return write_response(value) if wants_response and value is not None else None

    async def _close_receipt(self, key: str, outcome: Outcome) -> None:
        problem = "the transaction ended before the commit, so nothing is stored. "
        problem += "A handler may have caught a database error without a savepoint"
        try:
            has_receipt = await store.close_receipt(self.tx, key, self.token, write_outcome(outcome))
        except Exception as error:
            raise RuntimeError(f"{problem}: {error}") from error
        if has_receipt:
            return
        if self.tx.dialect == "mysql":
            raise RuntimeError(problem)
        # Every retry would store those writes again.
        raise Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint")

    async def _add_to_receipt(self, key: str, later: Outcome) -> None:
        """Adds the handlers of a later run to the event's receipt, so that `events replay --handler` spares them."""
        await store.lock_receipt(self.tx, key, self.token)
        first = read_outcome(await store.read_receipt(self.tx, key) or "{}")
        if known := first.ran + first.late:
            first.ran += [name for name in later.ran if name not in known]
            first.late += [name for name in later.late if name not in known]
            await store.close_receipt(self.tx, key, self.token, write_outcome(first))
