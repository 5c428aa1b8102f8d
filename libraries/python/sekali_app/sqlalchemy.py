"""Handlers in the transaction of a SQLAlchemy session."""

import itertools
import re
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar, cast

import sqlalchemy as sa
from sqlalchemy.dialects.mysql import LONGTEXT
from sqlalchemy.orm import Session, scoped_session

from ._cursor import NESTED
from ._handlers import KEEP_DAYS, BaseHandlers, SyncHandlers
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
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table)
        self.sessions = sessions

    @asynccontextmanager
    async def _begin(self, is_test: bool) -> AsyncIterator["_Transaction"]:
        session = self.sessions()
        _refuse_nesting(session, is_test)
        with session, session.begin(), _without_commit(session):
            yield _Transaction(session, _dialect(session), (session,))

    def _release(self) -> None:
        if isinstance(self.sessions, scoped_session):
            self.sessions.rollback()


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
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table)
        self.sessions = sessions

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
        async with session, session.begin():
            with _without_commit(session.sync_session):
                yield _AsyncTransaction(session, await session.run_sync(_dialect), (session,))


def add_tables(metadata: sa.MetaData) -> None:
    """Adds the library's tables to yours, so that Alembic creates them and never drops them."""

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

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        return _execute(self.session, sql, values).rowcount

    async def fetch(self, sql: str, values: Sequence[object]) -> str | None:
        return cast("str | None", _execute(self.session, sql, values).scalar())


@dataclass(frozen=True)
class _AsyncTransaction:
    session: "AsyncSession"
    dialect: Dialect
    arguments: tuple[object, ...]

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        return (await self.session.run_sync(_execute, sql, values)).rowcount

    async def fetch(self, sql: str, values: Sequence[object]) -> str | None:
        return cast("str | None", (await self.session.run_sync(_execute, sql, values)).scalar())


def _execute(session: Session, sql: str, values: Sequence[object]) -> sa.CursorResult[Any]:
    numbers = itertools.count()
    named = sa.text(re.sub(r"\?", lambda _: f":p{next(numbers)}", sql))
    return session.connection().execute(named, {f"p{number}": value for number, value in enumerate(values)})


def _refuse_nesting(session: Session, is_test: bool) -> None:
    bind = session.get_bind()
    if session.in_transaction() or (isinstance(bind, sa.Connection) and bind.in_transaction() and not is_test):
        raise RuntimeError(NESTED)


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

    sa.event.listen(session, "before_commit", refuse)
    try:
        yield
    finally:
        sa.event.remove(session, "before_commit", refuse)
