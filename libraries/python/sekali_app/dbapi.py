"""Handlers on a DB-API connection: sqlite3, psycopg, pg8000, PyMySQL or mysqlclient."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from typing import Any

from ._cursor import NESTED, REFRESH_NESTED, CursorTransaction
from ._handlers import SyncHandlers
from ._store import Dialect

_DIALECTS: dict[str, Dialect] = {
    "sqlite3": "sqlite",
    "psycopg": "postgresql",
    "psycopg2": "postgresql",
    "pg8000": "postgresql",
    "pymysql": "mysql",
    "MySQLdb": "mysql",
}


class Handlers(SyncHandlers):
    """Handlers that get `(event, cursor)`. `connect` returns a new connection, which is closed afterwards.

    A driver has no hook that sees other connections, so a write to one is not refused.
    """

    def __init__(
        self,
        *,
        secret: str | Sequence[str],
        connect: Callable[[], Any],
        destination: str | None = None,
        once_table: str | None = None,
        strict: bool | None = None,
        url: str | None = None,
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table, strict=strict, url=url)
        self._connect = connect

    async def _refuse_transaction(self) -> None:
        connection = self._connect()
        if _is_in_transaction(connection, _dialect(connection)):
            raise RuntimeError(REFRESH_NESTED)
        connection.close()

    @asynccontextmanager
    async def _begin(self, is_test: bool) -> AsyncIterator[CursorTransaction]:
        connection = self._connect()
        dialect = _dialect(connection)
        is_nested = _is_in_transaction(connection, dialect)
        if is_nested and not is_test:
            raise RuntimeError(NESTED)
        placeholder, own = "?" if dialect == "sqlite" else "%s", connection.cursor()
        tx = CursorTransaction(own, dialect, placeholder, (connection.cursor(),))
        if is_nested:
            own.execute("savepoint sekali")
            try:
                yield tx
            except BaseException:
                own.execute("rollback to savepoint sekali")
                raise
            return
        # Closing a connection rolls its transaction back.
        with closing(connection):
            if dialect == "sqlite":
                own.execute("begin immediate")
            elif dialect == "mysql":
                connection.autocommit(False)
            else:
                connection.autocommit = False
            yield tx
            own.execute("commit") if dialect == "sqlite" else connection.commit()


def _dialect(connection: object) -> Dialect:
    for kind in type(connection).__mro__:
        if dialect := _DIALECTS.get(kind.__module__.partition(".")[0]):
            return dialect
    raise TypeError(f"connect returned a {type(connection).__name__}, not a connection of {', '.join(_DIALECTS)}")


def _is_in_transaction(connection: Any, dialect: Dialect) -> bool:
    if dialect == "sqlite":
        return bool(connection.in_transaction)
    if dialect == "mysql":
        return bool(getattr(connection, "server_status", 0) & 1)
    if hasattr(connection, "info"):
        return bool(connection.info.transaction_status)
    return bool(getattr(connection, "_in_transaction", False))
