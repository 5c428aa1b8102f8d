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
from ._event import Event, Reject, Wait
from ._protocol import PROTOCOL, Refused, verify, write_error
from ._routes import Asgi, Wsgi
from ._run import DEFAULT_GROUP, Database, Handler, Run

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., object])
OfEvent = Callable[[Event], object]
KEEP_DAYS = 400

log = logging.getLogger("sekali_app")


class BaseHandlers(ABC):
    """What all database layers share.

    `secret` may be a list while it is being rotated. With `destination`, requests for any other are refused.
    `once_table` names a table in whose column `idempotency_key` an earlier handler stored the keys of a forward.
    """

    is_async: ClassVar[bool] = False

    def __init__(
        self, *, secret: str | Sequence[str], destination: str | None = None, once_table: str | None = None
    ) -> None:
        self._secrets = [secret] if isinstance(secret, str) else list(secret or [])
        if not self._secrets or not all(isinstance(key, str) and key.strip() for key in self._secrets):
            raise ValueError("the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET")
        self._destination, self._once_table = destination, once_table
        self._handlers: list[Handler] = []

    def each(self, source: str, *types: str, prepare: OfEvent | None = None) -> Callable[[F], F]:
        """Runs the function once for every event, late ones too. In a type, `*` matches any text."""
        return lambda function: self._add(function, Handler("each", "", function, source, types, prepare))

    def latest(
        self,
        source: str,
        *types: str,
        group: str | None = None,
        by: OfEvent | None = None,
        prepare: OfEvent | None = None,
    ) -> Callable[[F], F]:
        """Runs the function unless its group has handled a newer event of the entity, or of the key from `by`."""
        return lambda function: self._add(function, Handler("latest", "", function, source, types, prepare, group, by))

    def after(self, source: str, *types: str) -> Callable[[F], F]:
        """Runs the function after the commit, at least once."""
        return lambda function: self._add(function, Handler("after", "", function, source, types))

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

    def _convert_response(self, value: object) -> object:
        return value

    def _release(self) -> None:
        """Ends what a function outside of the transaction has left open."""
        return

    def _add(self, function: F, handler: Handler) -> F:
        name = getattr(function, "__name__", type(function).__name__)
        if not handler.types or not all(isinstance(text, str) for text in (handler.source, *handler.types)):
            raise TypeError(f'{name}: name a source and its event types, such as {handler.kind}("stripe", "*")')
        if not self.is_async and any(map(inspect.iscoroutinefunction, (function, handler.prepare))):
            raise TypeError(f"{name} is async, but the transaction is not; write it with def")
        handler = replace(handler, name=name)
        for other in self._handlers:
            # One function may be registered for further types.
            if other.source == handler.source and replace(other, types=handler.types) != handler:
                _check_pair(other, handler)
        self._handlers.append(handler)
        return function

    def _start(self, head: Mapping[str, Any], body: bytes, is_test: bool = False) -> Run:
        matching: dict[str, Handler] = {}
        for handler in self._handlers:
            pattern = "|".join(re.escape(text).replace(r"\*", ".*") for text in handler.types)
            is_wanted = handler.kind == "latest" or not head["latest_only"]
            if is_wanted and handler.source == head["source"] and re.fullmatch(pattern, head["type"]):
                matching.setdefault(handler.name, handler)
        begin = partial(self._begin, is_test)
        database = Database(begin, self.is_async, self._once_table, self._convert_response, self._release)
        return Run(database, list(matching.values()), head, body)

    async def _answer(self, signature: str, body: bytes) -> tuple[int, bytes]:
        try:
            head, event_body = verify(self._secrets, self._destination, signature, body, time.time())
        except Refused as refusal:
            refused = {"sekali": PROTOCOL, "result": "refused", "error": {"message": str(refusal)}}
            return 401, json.dumps(refused).encode()
        run = self._start(head, event_body)
        try:
            answer = {"result": "done", **asdict(await run.finish())}
            sources = sorted({handler.source for handler in self._handlers})
            answer["sources"] = [] if run.event.source in sources else sources
            if not answer["ran"]:
                of_source = (handler for handler in self._handlers if handler.source == run.event.source)
                answer["types"] = [text for handler in of_source for text in handler.types]
        except Exception as error:
            if isinstance(error, Wait | Reject):
                result = "wait" if isinstance(error, Wait) else "reject"
            else:
                result = "failed" if run.running or run.has_reached_tables else "unavailable"
                log.exception("could not handle the event %s of %s", run.event.id, run.event.source)
            answer = {"result": result, "ran": run.outcome.ran, "error": write_error(error, run.running)}
        return 200, json.dumps({"sekali": PROTOCOL, "key": head["key"], **answer}).encode()

    async def _migrate(self) -> None:
        async with self._begin(False) as tx:
            for statement in store.schema(tx.dialect):
                await tx.execute(statement)

    async def _prune(self, days: int) -> int:
        if days < 1:
            raise ValueError("receipts must be kept for at least one day")
        before, total = int(time.time()) - days * 86400, 0
        while True:
            async with self._begin(False) as tx:
                deleted = await store.prune_some(tx, before)
            if not deleted:
                return total
            total += deleted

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


def _check_pair(one: Handler, other: Handler) -> None:
    """Refuses two handlers of a source that could be mistaken for each other, or whose order would be unclear."""
    if one.name == other.name:
        raise ValueError(f"two handlers of {one.source} are named {one.name}; give each a function with its own name")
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
    def migrate(self) -> None:
        """Creates the library's tables if they are missing."""
        self._wait_for(self._migrate())

    def prune(self, days: int = KEEP_DAYS) -> int:
        """Deletes older receipts, and returns how many. Their events would run again if they came again."""
        return self._wait_for(self._prune(days))
