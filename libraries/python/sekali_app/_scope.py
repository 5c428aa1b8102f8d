"""Knows which handler is running, for `event.after`, `outside` and the hooks that see the application's statements.

The scope is a context variable, so the threads and asyncio tasks of other requests are never in it.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import NoReturn, TypeVar, cast

from ._statements import is_write

T = TypeVar("T")
AddCall = Callable[[object, Sequence[object]], None]


@dataclass
class Scope:
    """One run of one `each` or `latest` handler."""

    event_key: str
    connection: object
    """The transaction's connection, as the hook names it."""
    is_strict: bool = False
    add_call: AddCall | None = None
    is_open: bool = True
    has_seen_connection: bool = False
    wrote_beside: bool = False
    used_outside: bool = False
    error: Exception | None = None
    """Fails the event even if the handler catches it. Otherwise the event would commit without a part of its work."""

    @contextmanager
    def entered(self) -> Iterator[None]:
        try:
            with _setting(_current, self):
                yield
        except Exception:
            if self.error is None:
                raise
        finally:
            # An asyncio task that the handler has started keeps the variable.
            self.is_open = False
        if self.error:
            raise self.error

    def fail(self, error: Exception) -> NoReturn:
        self.error = self.error or error
        raise error


_current: ContextVar[Scope | None] = ContextVar("sekali_scope", default=None)
_left: ContextVar[Scope | None] = ContextVar("sekali_scope_left_by_outside", default=None)


def current_scope() -> Scope | None:
    scope = _current.get()
    return scope if scope and scope.is_open else None


def outside(function: Callable[[], T]) -> T:
    """Lets the function write beside the event's transaction, and returns its result. Await that if it is async.

    Such a write needs a connection of its own. It stays if the event fails, and each retry repeats it.
    """
    scope = current_scope()
    if scope is None:
        return function()
    scope.used_outside = True
    with _setting(_left, scope):
        value = function()
    if inspect.isawaitable(value) and not asyncio.isfuture(value):
        return cast("T", _await_outside(scope, value))
    return value


async def _await_outside(scope: Scope, value: Awaitable[T]) -> T:
    with _setting(_left, scope):
        return await value


def add_call(event_key: str, task: object, arguments: Sequence[object]) -> None:
    scope = current_scope()
    if scope is None or scope.add_call is None:
        raise RuntimeError(
            "event.after works only while an each or latest handler runs, and in its thread. "
            "It does not work in prepare, a task or an after handler"
        )
    try:
        if event_key != scope.event_key:
            raise RuntimeError("event.after was called on another event than the one that is being handled")
        with _setting(_left, None):
            scope.add_call(task, arguments)
    except Exception as error:
        scope.fail(error)


def check_statement(scope: Scope, connection: object, database: str, dialect: str, sql: str) -> None:
    """Notes or refuses a statement that is about to run. `database` names its connection in the error."""
    is_own = connection is scope.connection
    scope.has_seen_connection |= is_own
    # Most statements go where they belong, and need not be read.
    if is_own == (_left.get() is scope) and is_write(sql, dialect):
        check_write(scope, connection, database)


def check_write(scope: Scope, connection: object, database: str) -> None:
    is_own, is_outside = connection is scope.connection, _left.get() is scope
    if is_own and is_outside:
        problem = "a function in outside() wrote in the event's transaction, so a rollback would undo its write. "
        scope.fail(RuntimeError(f"{problem}Give it another of Django's database aliases, or a session of its own"))
    if not is_own and not is_outside:
        if scope.is_strict:
            problem = f"a handler wrote to {database}, beside the event's transaction, so a retry would write again. "
            scope.fail(RuntimeError(f"{problem}Write in the transaction or in a task, or on purpose with outside(fn)"))
        scope.wrote_beside = True


@contextmanager
def _setting(variable: ContextVar[Scope | None], value: Scope | None) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)
