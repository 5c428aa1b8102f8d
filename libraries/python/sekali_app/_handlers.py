"""Registers handlers, and answers Sekali's requests with them."""

import inspect
import json
import logging
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import asdict, replace
from functools import partial
from typing import Any, ClassVar, TypeVar

from . import _store as store
from ._calls import drop_calls, list_calls, name_of
from ._changes import STATE_TYPE
from ._event import Reject, Wait
from ._plan import DEFAULT_GROUP, Handler, OfEvent
from ._protocol import PROTOCOL, Refused, Unavailable, verify, write_error
from ._refresh import DEFAULT_SECONDS, MAX_SECONDS, Fetch, Question, RefreshError
from ._request import Database, Outcome, Request
from ._routes import Asgi, Wsgi
from ._run import Run
from ._scope import current_scope

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., object])
KEEP_DAYS = 400

log = logging.getLogger("sekali_app")


class BaseHandlers(ABC):
    """What all database layers share.

    `secret` may be a list while it is being rotated. With `destination`, requests for any other are refused.
    `once_table` names a table in whose column `idempotency_key` an earlier handler stored the keys of a forward.
    `url` is the address of Sekali's public listener, which only `refresh` needs.

    A handler's write beside the event's transaction fails the event, unless `strict` is False.
    If `strict` is True, handlers also refuse to run while the hook that sees such writes does not work.
    """

    is_async: ClassVar[bool] = False

    def __init__(
        self,
        *,
        secret: str | Sequence[str],
        destination: str | None = None,
        once_table: str | None = None,
        strict: bool | None = None,
        url: str | None = None,
    ) -> None:
        self._secrets = [secret] if isinstance(secret, str) else list(secret or [])
        if not self._secrets or not all(isinstance(key, str) and key.strip() for key in self._secrets):
            raise ValueError("the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET")
        self._destination, self._once_table = destination, once_table
        self._url = url
        self._is_strict = strict is None or bool(strict)
        self._needs_hook = bool(strict)
        self._handlers: list[Handler] = []
        self._tasks: dict[str, Callable[..., object]] = {}
        self._hook_error: Exception | None = None

    def each(
        self,
        source: str,
        *types: str,
        when: OfEvent | None = None,
        lock: OfEvent | None = None,
        prepare: OfEvent | None = None,
    ) -> Callable[[F], F]:
        """Runs the function once for every event, late ones too. In a type, `*` matches any text.

        It skips an event for which `when` is false. Events with one key from `lock` run one after another.
        If another one commits while `prepare` runs, `prepare` runs again.
        Without `lock`, the key is the event's customer, or else its entity, and `prepare` runs once.
        """
        return lambda function: self._add(function, Handler("each", "", function, source, types, when, prepare, lock))

    def latest(
        self,
        source: str,
        *types: str,
        group: str | None = None,
        by: OfEvent | None = None,
        when: OfEvent | None = None,
        lock: OfEvent | None = None,
        prepare: OfEvent | None = None,
    ) -> Callable[[F], F]:
        """Runs the function unless its group has handled a newer event of the entity, or of the key from `by`.

        An event for which `when` is false leaves the order as it is, unlike an early `return`.
        """
        return lambda function: self._add(
            function, Handler("latest", "", function, source, types, when, prepare, lock, group, by)
        )

    def after(self, source: str, *types: str, when: OfEvent | None = None) -> Callable[[F], F]:
        """Runs the function after the commit, at least once."""
        return lambda function: self._add(function, Handler("after", "", function, source, types, when))

    def task(self, function: F) -> F:
        """Lets handlers ask for the function with `event.after`. Its pending calls are stored under its name."""
        name = name_of(function)
        self._check_function(name, function)
        if self._tasks.setdefault(name, function) != function:
            raise ValueError(f"two tasks are named {name}; give each a function with its own name")
        return function

    @property
    def asgi(self) -> Asgi:
        """The route for FastAPI or Starlette: `app.add_route("/sekali", webhooks.asgi, methods=["POST"])`."""
        return Asgi(self._answer, None if self.is_async else self.answer)

    @property
    def wsgi(self) -> Wsgi:
        """The route as a WSGI application. A Flask view can return it."""
        return Wsgi(self.answer)

    def answer(self, signature: str, body: bytes) -> tuple[int, bytes]:
        """Handles a request, given its `Sekali-Signature`. Returns the status and the JSON of the answer."""
        return self._wait_for(self._answer(signature, body))

    @abstractmethod
    def _begin(self, is_test: bool) -> AbstractAsyncContextManager[store.Transaction]:
        """Opens a transaction that commits at the end. Only a test may do so inside another one."""

    @abstractmethod
    async def _refuse_transaction(self) -> None:
        """Raises if the caller of `refresh` is in a transaction, other than that of a test."""

    def _is_in_test(self) -> bool:
        """Returns whether a test framework has wrapped the caller in a transaction."""
        return False

    def _convert_response(self, value: object) -> object:
        return value

    async def _end_reads(self) -> None:
        """Ends a transaction in which the application has read before the route ran."""
        return

    async def _release(self) -> None:
        """Ends what a function outside of the transaction has left open."""
        return

    def _install_hook(self, install: Callable[[], None]) -> None:
        """Keeps a failure for the answers of handlers that need the hook, so that the application still starts."""
        try:
            install()
        except Exception as error:
            self._hook_error = error

    def _check_function(self, name: str, function: object) -> None:
        if not callable(function):
            raise TypeError(f"{name} must be a function of the event")
        if not self.is_async and inspect.iscoroutinefunction(function):
            raise TypeError(f"{name} is async, but the transaction is not; write it with def")

    def _add(self, function: F, handler: Handler) -> F:
        name = name_of(function)
        if not handler.types or not all(isinstance(text, str) for text in (handler.source, *handler.types)):
            raise TypeError(f'{name}: name a source and its event types, such as {handler.kind}("stripe", "*")')
        self._check_function(name, function)
        options = {"when": handler.when, "lock": handler.lock, "by": handler.by, "prepare": handler.prepare}
        for option, value in options.items():
            # `when=False` must not pass for no condition.
            if value or (option in ("when", "lock") and value is not None):
                self._check_function(f"the {option}= of {name}", value)
        handler = replace(handler, name=name)
        for other in self._handlers:
            # One function may be registered for further types.
            if other.source == handler.source and replace(other, types=handler.types, when=handler.when) != handler:
                _check_pair(other, handler)
        self._handlers.append(handler)
        return function

    def _start(self, head: Mapping[str, Any], body: bytes, is_test: bool = False) -> Run:
        database = Database(
            begin=partial(self._begin, is_test),
            is_async=self.is_async,
            is_strict=self._is_strict,
            needs_hook=self._needs_hook,
            hook_error=self._hook_error,
            once_table=self._once_table,
            convert_response=self._convert_response,
            end_reads=self._end_reads,
            release=self._release,
        )
        matching = [handler for handler in self._handlers if _is_asked(handler, head) and _matches(handler, head)]
        return Run(Request(database, self._tasks, head, body), matching)

    async def _answer(self, signature: str, body: bytes) -> tuple[int, bytes]:
        try:
            head, event_body = verify(self._secrets, self._destination, signature, body, time.time())
        except Refused as refusal:
            refused = {"sekali": PROTOCOL, "result": "refused", "error": {"message": str(refusal)}}
            return 401, json.dumps(refused).encode()
        run = self._start(head, event_body)
        try:
            answer = self._done(run, await run.finish())
        except Exception as error:
            answer = _not_done(run, error)
        answer |= {"beside": sorted(run.request.beside), "outside": sorted(run.request.outside)}
        if head.get("wants_handlers"):
            fields = ("name", "kind", "source", "types")
            answer["handlers"] = [{name: getattr(handler, name) for name in fields} for handler in self._handlers]
            answer["strict"] = self._is_strict
        return 200, json.dumps({"sekali": PROTOCOL, "key": head["key"], **answer}).encode()

    async def _refresh(self, source: str, customer: str, tenant: str | None, seconds: float) -> list[str]:
        failure = f"could not refresh {customer} of {source}"
        try:
            fetch = await self._prepare_fetch(Question(source, customer, tenant, self._destination, seconds))
            head, body = await fetch.state(self.is_async)
        except Exception as error:
            raise RefreshError(f"{failure}: {error}") from error

        run = self._start(head, body, self._is_in_test())
        try:
            return (await run.finish()).changes or []
        except Exception as error:
            culprit = run.request.running or "the transaction"
            problem = f"{culprit} raised {type(error).__name__}: {error}. Sekali sends the state again"
            raise RefreshError(f"{failure}: {problem}") from error

    async def _prepare_fetch(self, question: Question) -> Fetch:
        if not self._url:
            raise ValueError("`url` is not set; pass Sekali's address to the handlers, such as SEKALI_URL")
        if not isinstance(question.customer, str) or not question.customer:
            raise ValueError("the customer must be the provider's id, as a string")
        if not 0 < question.seconds <= MAX_SECONDS:
            raise ValueError(f"the timeout must be above 0 and at most {MAX_SECONDS} seconds")
        if not any(_matches(one, {"source": question.source, "type": STATE_TYPE}) for one in self._handlers):
            raise LookupError(f"this source has no handler for {STATE_TYPE}")
        if current_scope():
            raise RuntimeError("it was called in a handler, whose transaction it could wait for; call it in a task")
        await self._refuse_transaction()
        return Fetch(self._url, self._secrets, question)

    def _done(self, run: Run, outcome: Outcome) -> dict[str, Any]:
        answer = {"result": "done", **asdict(outcome)}
        sources = sorted({handler.source for handler in self._handlers})
        answer["sources"] = [] if run.event.source in sources else sources
        if not outcome.ran:
            of_source = (handler for handler in self._handlers if handler.source == run.event.source)
            answer["types"] = [text for handler in of_source for text in handler.types]
        if run.request.action in ("inspect", "only"):
            answer["pending"] = [call.task for call in run.pending]
        if run.request.action == "latest":
            withheld = [one.name for one in self._handlers if one.kind != "latest" and _matches(one, run.request.head)]
            answer |= {"withheld": list(dict.fromkeys(withheld))} if withheld else {}
        return answer

    async def _list_or_drop_calls(self, drop: str | None) -> str:
        async with self._begin(False) as tx:
            return await (list_calls(tx) if drop is None else drop_calls(tx, drop))

    async def _migrate(self) -> None:
        async with self._begin(False) as tx:
            for statement in store.schema(tx.dialect):
                await tx.execute(statement)

    async def _prune(self, days: int) -> int:
        if days < 1:
            raise ValueError("receipts must be kept for at least one day")
        await self._prune_locks()

        before, total = int(time.time()) - days * 86400, 0
        while True:
            async with self._begin(False) as tx:
                deleted = await store.prune_some(tx, before)
            if not deleted:
                return total
            total += deleted

    async def _prune_locks(self) -> None:
        ids = [""]
        while True:
            async with self._begin(False) as tx:
                ids = await store.read_empty_locks(tx, ids[-1])
            if not ids:
                return
            try:
                async with self._begin(False) as tx:
                    await store.delete_empty_locks(tx, ids)
            except Exception as error:
                # Locks that are in use are left to the next run.
                if not store.is_contention(error):
                    raise

    def _wait_for(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine that never suspends, without an event loop."""
        try:
            if not self.is_async:
                coroutine.send(None)
        except StopIteration as end:
            value: T = end.value
            return value
        coroutine.close()
        raise TypeError("these handlers are asynchronous; use their asgi route, or await deliver_async")


def _is_asked(handler: Handler, head: Mapping[str, Any]) -> bool:
    if head["latest_only"] and handler.kind != "latest":
        return False
    return head.get("action") != "only" or (handler.kind != "after" and handler.name == head.get("handler"))


def _matches(handler: Handler, head: Mapping[str, Any]) -> bool:
    pattern = "|".join(re.escape(text).replace(r"\*", ".*") for text in handler.types)
    return handler.source == head["source"] and re.fullmatch(pattern, head["type"]) is not None


def _not_done(run: Run, error: Exception) -> dict[str, Any]:
    request = run.request
    if isinstance(error, Wait | Reject):
        result = "wait" if isinstance(error, Wait) else "reject"
    else:
        is_to_blame = (request.running or request.has_reached_tables) and not isinstance(error, Unavailable)
        result = "failed" if is_to_blame else "unavailable"
        log.error("could not handle the event %s of %s", run.event.id, run.event.source, exc_info=error)
    progress = {"ran": run.outcome.ran, "skipped": run.plan.skipped, "tasks": run.finished_tasks}
    return {"result": result, **progress, "error": write_error(error, request.running)}


def _check_pair(one: Handler, other: Handler) -> None:
    """Refuses two handlers of a source that could be mistaken for each other, or whose order would be unclear."""
    if one.name == other.name:
        raise ValueError(
            f"two handlers of {one.source} are named {one.name}; give each a function with its own name. "
            "If one function is registered twice, only its types and when= may differ"
        )
    if one.kind != "latest" or other.kind != "latest":
        return
    if not (one.group and other.group):
        raise ValueError(
            f"{one.name} and {other.name} need a group=. Give them the same one if they write the same thing. "
            f'A function that has run without one keeps its order with group="{DEFAULT_GROUP}"'
        )
    if one.group == other.group and bool(one.by) != bool(other.by):
        raise ValueError(f"{one.name} and {other.name} share a group, so both need a by=, or neither")


class SyncHandlers(BaseHandlers):
    def refresh(
        self, source: str, customer: str, *, tenant: str | None = None, timeout: float = DEFAULT_SECONDS
    ) -> list[str]:
        """Runs the handlers of `sekali.customer` now, with the customer's present state, and returns their changes.

        `timeout` limits the seconds for which it waits for Sekali. Every failure raises `RefreshError`.
        """
        return self._wait_for(self._refresh(source, customer, tenant, timeout))

    def migrate(self) -> None:
        """Creates the library's tables if they are missing."""
        self._wait_for(self._migrate())

    def prune(self, days: int = KEEP_DAYS) -> int:
        """Deletes older receipts, and returns how many. Their events would run again if they came again."""
        return self._wait_for(self._prune(days))
