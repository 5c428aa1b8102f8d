"""Takes one request through its steps: the plan, the transaction, and what follows the commit.

The code is asynchronous, so that it exists once. With a synchronous database layer it never suspends.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from . import _store as store
from ._attempt import Attempt
from ._calls import Call, pending_calls
from ._event import Wait
from ._plan import Handler, Plan, make_plan
from ._protocol import Unavailable, digest
from ._request import Outcome, Request

T = TypeVar("T")
MAX_TRIES = 8
LOCK_SECONDS = 10
"""How long an event keeps trying for its locks. At REPEATABLE READ, each commit fails all that wait for its lock."""
MAX_PREPARES = 2
"""How often a request runs `prepare`. Each run may call a provider, so further ones are left to Sekali's backoff."""


class _RollBack(Exception):
    """Ends the transaction of a `rollback` request."""


class _Overtaken(Exception):
    """Ends the transaction, because another event has committed under a handler's lock since its `prepare` began."""

    def __init__(self, handler: str) -> None:
        super().__init__(handler)
        self.handler = handler


class Run:
    def __init__(self, request: Request, matching: Sequence[Handler]) -> None:
        self.request, self.matching = request, matching
        self.database, self.event = request.database, request.event
        self.plan, self.outcome = Plan(), Outcome()
        self.pending: list[Call] = []
        self.finished_tasks: list[str] = []
        self._is_locking = False
        self._seen_tokens: dict[str, str] = {}
        """The token that each watched lock had before `prepare`."""

    async def finish(self) -> Outcome:
        await self.database.end_reads()
        self.plan = await make_plan(self.request, self.matching)
        await self.database.release()
        await self._settle()
        await self._follow_up()
        return replace(self.outcome, skipped=self.plan.skipped, tasks=self.finished_tasks)

    async def _settle(self) -> None:
        """Finds the outcome of the `each` and `latest` handlers: the stored one, or that of running them.

        `prepare` runs before the locks are taken, so its result may be out of date by then. Say event 1 fetches the
        plan "basic", and the answer is slow. Event 2 fetches "pro" and commits, which changes the lock's token.
        Event 1 finds the new token, rolls back, and fetches again.

        The other event may have been a twin of this one, so every round begins with the receipt.
        """
        overtaken: list[str] = []
        while await self._has_work():
            if len(overtaken) == MAX_PREPARES:
                raise Wait(f"other events with the same lock kept committing while prepare of {overtaken[-1]} ran")
            try:
                await self._commit(await self._prepare())
                return
            except _Overtaken as end:
                overtaken.append(end.handler)

    async def _has_work(self) -> bool:
        """Looks for the receipt first, unless the transaction can find a duplicate at no further cost."""
        plan, action = self.plan, self.request.action
        can_run = bool(plan.inside) and action != "inspect"
        if can_run and not plan.errors and not any(handler.prepare for handler in plan.inside):
            return True
        earlier = await self._transact(self._read_receipt)
        is_due = bool(earlier and earlier.missed) if action == "only" else earlier is None
        if is_due and plan.errors:
            self.request.running, error = next(iter(plan.errors.items()))
            raise error
        if not (is_due and can_run):
            self.outcome = earlier or Outcome()
            self.request.has_reached_tables = True
        return is_due and can_run

    async def _read_receipt(self, tx: store.Transaction) -> Outcome | None:
        stored = await store.read_receipt(tx, self.event.key)
        self.pending = await pending_calls(tx, self.request.base)
        self._seen_tokens = {key: await store.read_lock(tx, key) for key in self.plan.watched_locks}
        self.request.has_reached_tables = stored is not None
        return None if stored is None else self.plan.repeat(self.event.key, stored)

    async def _prepare(self) -> dict[str, object]:
        call, handlers = self.request.call, self.plan.inside
        try:
            return {one.name: await call(one.name, one.prepare, self.event) for one in handlers if one.prepare}
        finally:
            await self.database.release()

    async def _commit(self, prepared: dict[str, object]) -> None:
        async def work(tx: store.Transaction) -> Outcome:
            await self._take_locks(tx)
            attempt = Attempt(self.request, self.plan, prepared, tx)
            outcome = await (attempt.run_missed() if self.request.action == "only" else attempt.run_all())
            if self.request.action == "rollback":
                raise _RollBack(outcome)
            # A `latest` request may have left calls of a fetched event.
            is_fetched = self.event.headers.get("sekali-origin") == "fetch"
            if attempt.calls.has_calls or outcome.duplicate or self.request.action or is_fetched:
                self.pending = await pending_calls(tx, self.request.base)
            return outcome

        try:
            self.outcome = await self._transact(work)
        except _RollBack as end:
            self.outcome = end.args[0]

    async def _take_locks(self, tx: store.Transaction) -> None:
        self._is_locking = True
        try:
            # In sorted order, so that two events cannot wait for each other, and before a read
            # takes its snapshot.
            for key in sorted(self.plan.locks):
                await self._take_lock(tx, key)
        except Exception as error:
            # One busy customer must not pause the destination.
            self.request.has_reached_tables |= store.is_contention(error)
            raise
        self._is_locking = False

    async def _take_lock(self, tx: store.Transaction, key: str) -> None:
        if key == self.plan.default_lock:
            # SQLite has one writer, and the receipt is written before any handler reads.
            if tx.dialect != "sqlite":
                await store.take_lock_keeping_token(tx, key)
        elif key not in self.plan.watched_locks:
            await store.take_lock(tx, key)
        elif not await store.take_unchanged_lock(tx, key, self._seen_tokens[key]):
            self._is_locking = False
            raise _Overtaken(self.plan.watched_locks[key])

    async def _follow_up(self) -> None:
        """Runs the pending calls, and then the `after` handlers. One that fails does not hold up the others."""
        steps: list[tuple[str, Callable[[], Awaitable[None]]]] = []
        if self.request.action in (None, "only", "latest"):
            steps += [(call.task, partial(self._run_call, call)) for call in self.pending]
        if self.request.action is None:
            steps += [(handler.name, partial(self._run_after, handler)) for handler in self.plan.after]
        errors: list[tuple[str, Exception]] = []
        for name, step in steps:
            try:
                await step()
            except Exception as error:
                errors.append((name, error))
        if errors:
            self.request.running, first = errors[0]
            raise first

    async def _run_call(self, call: Call) -> None:
        # Another request for this event may have run it since the list was read.
        if await self._transact(lambda tx: store.read_pending(tx, (call.id, call.id))):
            task = self.request.tasks.get(call.task)
            if task is None:
                raise LookupError(
                    f"the task {call.task} has a pending call, but is not registered. Register it again, "
                    "or drop its calls with `sekali-app tasks` or `manage.py sekali_tasks`"
                )
            try:
                await self.request.call(call.task, task, replace(self.event, key=call.id), *call.arguments)
            finally:
                await self.database.release()
            await self._transact(lambda tx: store.finish_call(tx, call.id), is_patient=True)
            self.finished_tasks.append(call.task)
        self.pending.remove(call)

    async def _run_after(self, handler: Handler) -> None:
        marks = [digest(key, handler.name) for key in (self.event.key, self.request.head["first_key"]) if key]

        async def insert_marks(tx: store.Transaction) -> None:
            for mark in marks:
                await store.open_receipt(tx, mark, "", "{}")

        if await self._transact(lambda tx: store.read_receipt(tx, marks[0])) is None:
            if handler.name in self.plan.errors:
                raise self.plan.errors[handler.name]
            try:
                await self.request.call(handler.name, handler.function, self.event)
            finally:
                await self.database.release()
            await self._transact(insert_marks, is_patient=True)
        self.outcome.ran.append(handler.name)

    async def _transact(self, work: Callable[[store.Transaction], Awaitable[T]], is_patient: bool = False) -> T:
        """Runs the work in a transaction, and again after a conflict.

        Work that records a success is patient with a busy pool, since giving up would repeat an email.
        """
        deadline, tries, failures = time.monotonic() + LOCK_SECONDS, 0, 0
        while True:
            try:
                async with self.database.begin() as tx:
                    return await work(tx)
            except Exception as error:
                if not self._is_locking or time.monotonic() > deadline:
                    failures += 1
                may_pass = store.is_conflict(error) or (is_patient and isinstance(error, Unavailable))
                if failures == MAX_TRIES or not may_pass:
                    raise
            self.request.running, self._is_locking, tries = None, False, tries + 1
            pause = random.uniform(0, 0.005 * 2 ** min(tries, MAX_TRIES - 1))
            await asyncio.sleep(pause) if self.database.is_async else time.sleep(pause)
