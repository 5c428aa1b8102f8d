"""Handlers in the transaction of a SQLAlchemy session."""

import itertools
import re
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, cast

import sqlalchemy as sa
from sqlalchemy.dialects.mysql import LONGTEXT
from sqlalchemy.orm import Session, SessionTransactionOrigin

from ._cursor import NESTED, REFRESH_NESTED
from ._handlers import KEEP_DAYS, BaseHandlers, SyncHandlers
from ._pool import async_share_of, share_of
from ._refresh import DEFAULT_SECONDS
from ._sessions import CONNECTION, DeferredWrites, end_reads, has_open_writes, install_hooks, listening
from ._store import Dialect

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncSession


class Handlers(SyncHandlers):
    """Handlers that get `(event, session)`. `sessions` is a `sessionmaker` or a `scoped_session`."""

    def __init__(
        self,
        *,
        secret: str | Sequence[str],
        sessions: Callable[[], Session],
        destination: str | None = None,
        once_table: str | None = None,
        strict: bool | None = None,
        url: str | None = None,
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table, strict=strict, url=url)
        self.sessions = sessions
        self._install_hook(lambda: install_hooks(_is_scoped(sessions)))

    @asynccontextmanager
    async def _begin(self, is_test: bool) -> AsyncIterator["_Transaction"]:
        session = self.sessions()
        _refuse_nesting(session, is_test)
        pool = _limited_pool(session)
        # A scoped session stays open, so that an object from `before_request` can still be used.
        # It is read again.
        session.expire_all()
        closing = nullcontext() if _is_scoped(self.sessions) else session
        with share_of(*pool) if pool else nullcontext(), closing, session.begin(), _without_commit(session):
            yield _Transaction(session, _dialect(session), (session,), _connection(session))

    async def _refuse_transaction(self) -> None:
        _leave_transaction(self.sessions())

    async def _end_reads(self) -> None:
        if _is_scoped(self.sessions):
            end_reads(self.sessions())

    async def _release(self) -> None:
        if _is_scoped(self.sessions):
            self.sessions().rollback()


class AsyncHandlers(BaseHandlers):
    """Handlers that get `(event, session)`, and may be `async`. `sessions` is an `async_sessionmaker`."""

    is_async: ClassVar[bool] = True

    def __init__(
        self,
        *,
        secret: str | Sequence[str],
        sessions: Callable[[], "AsyncSession"],
        destination: str | None = None,
        once_table: str | None = None,
        strict: bool | None = None,
        url: str | None = None,
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table, strict=strict, url=url)
        self.sessions = sessions
        self._install_hook(lambda: install_hooks(_is_scoped(sessions)))

    async def refresh(
        self, source: str, customer: str, *, tenant: str | None = None, timeout: float = DEFAULT_SECONDS
    ) -> list[str]:
        """Runs the handlers of `sekali.customer` now, with the customer's present state, and returns their changes.

        `timeout` limits the seconds for which it waits for Sekali. Every failure raises `RefreshError`.
        """
        return await self._refresh(source, customer, tenant, timeout)

    async def migrate(self) -> None:
        """Creates the library's tables if they are missing."""
        await self._migrate()

    async def prune(self, days: int = KEEP_DAYS) -> int:
        """Deletes older receipts, and returns how many. Their events would run again if they came again."""
        return await self._prune(days)

    @asynccontextmanager
    async def _begin(self, is_test: bool) -> AsyncIterator["_AsyncTransaction"]:
        session = self.sessions()
        _refuse_nesting(session.sync_session, is_test)
        pool, deferred = _limited_pool(session.sync_session), DeferredWrites()
        async with async_share_of(*pool) if pool else nullcontext(), session, session.begin():
            dialect, connection = await session.run_sync(lambda own: (_dialect(own), _connection(own)))
            with _without_commit(session.sync_session), deferred.following(session.sync_session, connection):
                yield _AsyncTransaction(session, dialect, (session,), connection, deferred)

    async def _refuse_transaction(self) -> None:
        await self.sessions().run_sync(_leave_transaction)

    async def _end_reads(self) -> None:
        if _is_scoped(self.sessions):
            await self.sessions().run_sync(end_reads)

    async def _release(self) -> None:
        if _is_scoped(self.sessions):
            await self.sessions().rollback()


def add_tables(metadata: sa.MetaData) -> None:
    """Adds the library's tables to yours, so that Alembic creates them and never drops them.

    On PostgreSQL, also run `migrate` once, which closes them to a platform's public roles.
    """

    def table(name: str, *rest: sa.schema.SchemaItem) -> None:
        key = sa.Column("id", sa.String(64), primary_key=True)
        token = sa.Column("token", sa.String(32), nullable=False)
        sa.Table(name, metadata, key, token, *rest, schema=sa.BLANK_SCHEMA)

    table(
        "sekali_receipts",
        sa.Column("created_at", sa.BigInteger, nullable=False),
        sa.Column("outcome", sa.Text().with_variant(LONGTEXT(), "mysql", "mariadb"), nullable=False),
        sa.Index("sekali_receipts_age", "created_at"),
    )
    table(
        "sekali_positions",
        sa.Column("entity", sa.String(64), nullable=False),
        sa.Column("entity_order", sa.Text, nullable=False),
        sa.Column("time_order", sa.Text, nullable=False),
    )


@dataclass(frozen=True)
class _Transaction:
    session: Session
    dialect: Dialect
    arguments: tuple[object, ...]
    connection: sa.Connection

    def write(self, sql: str, values: Sequence[object]) -> None:
        _execute(self.session, sql, values)

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        return _execute(self.session, sql, values).rowcount

    async def fetch(self, sql: str, values: Sequence[object]) -> list[tuple[Any, ...]]:
        return [tuple(row) for row in _execute(self.session, sql, values)]

    async def flush(self) -> None:
        self.session.flush()


@dataclass(frozen=True)
class _AsyncTransaction:
    session: "AsyncSession"
    dialect: Dialect
    arguments: tuple[object, ...]
    connection: sa.Connection
    deferred: DeferredWrites

    def write(self, sql: str, values: Sequence[object]) -> None:
        self.deferred.statements.append((sql, values))

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        return (await self.session.run_sync(_execute, sql, values)).rowcount

    async def fetch(self, sql: str, values: Sequence[object]) -> list[tuple[Any, ...]]:
        return [tuple(row) for row in await self.session.run_sync(_execute, sql, values)]

    async def flush(self) -> None:
        await self.session.flush()
        while statements := self.deferred.take():
            for sql, values in statements:
                await self.execute(sql, values)


def _execute(session: Session, sql: str, values: Sequence[object]) -> sa.CursorResult[Any]:
    numbers = itertools.count()
    named = sa.text(re.sub(r"\?", lambda _: f":p{next(numbers)}", sql))
    return session.connection().execute(named, {f"p{number}": value for number, value in enumerate(values)})


def _is_scoped(sessions: object) -> bool:
    # `async_scoped_session` cannot be imported without greenlet.
    return isinstance(getattr(sessions, "registry", None), sa.util.ScopedRegistry | sa.util.ThreadLocalRegistry)


def _limited_pool(session: Session) -> tuple[sa.Pool, int] | None:
    """Returns the pool that the session's connection will come from, and its size, if it can run out."""
    bind = session.get_bind()
    if not isinstance(bind, sa.Engine) or not isinstance(bind.pool, sa.QueuePool):
        return None
    overflow = getattr(bind.pool, "_max_overflow", 0)
    return None if overflow < 0 else (bind.pool, bind.pool.size() + overflow)


def _refuse_nesting(session: Session, is_test: bool) -> None:
    bind = session.get_bind()
    if session.in_transaction() or (isinstance(bind, sa.Connection) and bind.in_transaction() and not is_test):
        raise RuntimeError(f"{NESTED}. If before_request has read, pass the scoped_session itself as sessions=")


def _leave_transaction(session: Session) -> None:
    """Raises if the caller of `refresh` has begun a transaction or has written in one.

    A page reads its account first, which begins a transaction by itself. If that is in a scoped session, it is ended.
    """
    transaction, bind = session.get_transaction(), session.get_bind()
    is_explicit = transaction is not None and transaction.origin is not SessionTransactionOrigin.AUTOBEGIN
    is_bound = isinstance(bind, sa.Connection) and bind.in_transaction()
    if is_explicit or is_bound or has_open_writes(bind.engine):
        raise RuntimeError(REFRESH_NESTED)
    try:
        end_reads(session)
    except RuntimeError:
        raise RuntimeError(REFRESH_NESTED) from None


def _connection(session: Session) -> sa.Connection:
    session.info[CONNECTION] = connection = session.connection()
    return connection


def _dialect(session: Session) -> Dialect:
    connection = session.connection()
    name = connection.dialect.name.replace("mariadb", "mysql")
    if name not in ("postgresql", "mysql", "sqlite"):
        raise RuntimeError(f"{name} is not supported; use PostgreSQL, MySQL, MariaDB or SQLite")
    with suppress(NotImplementedError):
        raw = connection.connection
        has_begun = getattr(raw.driver_connection, "in_transaction", False) is True
        driver = raw.dbapi_connection
        if driver and connection.dialect.detect_autocommit_setting(driver) and not has_begun:
            raise RuntimeError("the engine is set to AUTOCOMMIT, but handlers need a transaction")
    return cast("Dialect", name)


@contextmanager
def _without_commit(session: Session) -> Iterator[None]:
    """Refuses `session.commit()`, which would store a part of the event's work."""

    def refuse(_: Session) -> None:
        if not session.in_nested_transaction():
            raise RuntimeError("a handler must not commit; call session.flush(), and the library commits at the end")

    with listening(session, "before_commit", refuse):
        yield
