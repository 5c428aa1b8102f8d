"""Follows what an application does with SQLAlchemy: its statements, its sessions' transactions and its savepoints."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary, ref

import sqlalchemy as sa
from sqlalchemy.orm import Session, SessionTransaction
from sqlalchemy.orm.attributes import instance_state

from ._scope import check_statement, check_write, current_scope
from ._statements import is_write, read_savepoint

CONNECTION = "sekali_connection"
"""The key under which the `info` of an event's session has the transaction's connection."""


@dataclass
class _Use:
    """What a session's transaction has done with one connection. If the hook saw nothing, it may have done anything."""

    was_seen: bool = False
    has_written: bool = False


_uses: WeakKeyDictionary[SessionTransaction, list[_Use]] = WeakKeyDictionary()
_use_of: WeakKeyDictionary[sa.Connection, _Use] = WeakKeyDictionary()
_last_written: ContextVar[ref[sa.RootTransaction] | None] = ContextVar("sekali_last_written", default=None)
"""The transaction in which this thread or asyncio task has last inserted, updated or deleted."""


def install_hooks(is_scoped: bool) -> None:
    """Listens to all engines, since a handler may write to any. Only a scoped session can come with a transaction."""
    hooks: list[tuple[type, str, Callable[..., None]]] = [
        (sa.Engine, "before_cursor_execute", _see_statement),
        (Session, "before_attach", _see_object),
    ]
    if is_scoped:
        hooks += [(Session, "after_transaction_create", _see_transaction), (Session, "after_begin", _see_connection)]
    for hook in hooks:
        if not sa.event.contains(*hook):
            sa.event.listen(*hook)


def _see_statement(connection: sa.Connection, cursor: object, sql: str, _: object, context: Any, *__: object) -> None:
    if getattr(context, "is_crud", False) and (transaction := connection.get_transaction()):
        _last_written.set(ref(transaction))
    if scope := current_scope():
        database = f"another connection (to {connection.engine.url.database or 'its database'})"
        check_statement(scope, connection, database, connection.dialect.name, sql)
    if use := _use_of.get(connection):
        use.was_seen, use.has_written = True, use.has_written or is_write(sql, connection.dialect.name)


def _see_object(session: Session, instance: object) -> None:
    """Counts a new object as a write at once, since its session may commit only after the handler has ended."""
    if (scope := current_scope()) and instance_state(instance).transient:
        check_write(scope, session.info.get(CONNECTION, session.bind), "another session")


def _see_transaction(session: Session, transaction: SessionTransaction) -> None:
    if transaction.parent is None:
        _uses[transaction] = []


def _see_connection(session: Session, transaction: SessionTransaction, connection: sa.Connection) -> None:
    if transaction in _uses:
        _use_of[connection] = _Use()
        _uses[transaction].append(_use_of[connection])


def has_open_writes(engine: sa.Engine) -> bool:
    """Returns whether the caller has written in a transaction that is still open, in any session of the engine."""
    written = _last_written.get()
    transaction = written() if written else None
    return transaction is not None and transaction.is_active and transaction.connection.engine is engine


def end_reads(session: Session) -> None:
    """Ends a transaction that has only read. One that may have written is left to the application."""
    transaction = session.get_transaction()
    if transaction is None:
        return
    uses = _uses.get(transaction)
    has_pending = session.new or session.deleted or any(map(session.is_modified, session.dirty))
    if has_pending or uses is None or any(use.has_written or not use.was_seen for use in uses):
        raise RuntimeError(
            "a transaction is already open and has writes that are not committed, probably from a before_request "
            "hook. Commit them there, or skip that hook for this route"
        )
    if isinstance(session.get_bind(), sa.Connection):
        # A rollback could also end the transaction in which a test keeps its rows.
        session.close()
    else:
        session.rollback()


@contextmanager
def listening(target: object, name: str, listener: Callable[..., Any]) -> Iterator[None]:
    sa.event.listen(target, name, listener)
    try:
        yield
    finally:
        sa.event.remove(target, name, listener)


class DeferredWrites:
    """Holds the statements of `event.after`, which cannot await them, until the handler ends.

    A rollback to a savepoint takes back those that came after it, as if they had been sent. A session sends the
    savepoint of `begin_nested` only with its next statement, so both the session and the statements are followed.
    """

    def __init__(self) -> None:
        self.statements: list[tuple[str, Sequence[object]]] = []
        self._nested: dict[SessionTransaction | None, int] = {}
        self._savepoints: list[tuple[str, int]] = []

    @contextmanager
    def following(self, session: Session, connection: sa.Connection) -> Iterator[None]:
        with (
            listening(session, "after_transaction_create", self._see_transaction),
            listening(session, "after_rollback", self._see_rollback),
            listening(connection, "after_cursor_execute", self._see_statement),
        ):
            yield

    def take(self) -> list[tuple[str, Sequence[object]]]:
        statements, self.statements, self._nested, self._savepoints = self.statements, [], {}, []
        return statements

    def _see_transaction(self, session: Session, transaction: SessionTransaction) -> None:
        self._nested[transaction] = len(self.statements)

    def _see_rollback(self, session: Session) -> None:
        del self.statements[self._nested.get(session.get_nested_transaction(), 0) :]

    def _see_statement(self, connection: sa.Connection, cursor: object, sql: str, *_: object) -> None:
        verb, name = read_savepoint(sql) or ("", "")
        if verb == "savepoint":
            self._savepoints.append((name, len(self.statements)))
        elif verb:
            while self._savepoints and self._savepoints[-1][0] != name:
                self._savepoints.pop()
            if verb == "rollback":
                del self.statements[self._savepoints[-1][1] if self._savepoints else 0 :]
            elif self._savepoints:
                self._savepoints.pop()
