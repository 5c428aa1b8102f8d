"""Handlers in the transaction of Django's ORM. Add "sekali_app.django" to INSTALLED_APPS, and migrate."""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, cast

from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.http import HttpRequest, HttpResponse
from django.views.decorators.csrf import csrf_exempt

from .._cursor import NESTED, REFRESH_NESTED, CursorTransaction
from .._event import Response
from .._handlers import SyncHandlers
from .._pool import share_of
from .._protocol import MAX_BODY_BYTES
from .._scope import check_statement, current_scope
from .._store import Dialect


class Handlers(SyncHandlers):
    """Handlers that get `(event)`. Only their writes to the database `using` are in the transaction."""

    def __init__(
        self,
        *,
        secret: str | Sequence[str],
        using: str = DEFAULT_DB_ALIAS,
        destination: str | None = None,
        once_table: str | None = None,
        strict: bool | None = None,
        url: str | None = None,
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table, strict=strict, url=url)
        self._using = using
        self._install_hook(lambda: connection_created.connect(_watch))

    @property
    def view(self) -> Callable[[HttpRequest], HttpResponse]:
        """The route: `path("sekali", webhooks.view)`. It needs no CSRF token and no login."""

        @csrf_exempt
        def sekali(request: HttpRequest) -> HttpResponse:
            # Unlike `request.body`, this is not limited by DATA_UPLOAD_MAX_MEMORY_SIZE.
            status, text = self.answer(request.headers.get("Sekali-Signature", ""), request.read(MAX_BODY_BYTES))
            return HttpResponse(text, status=status, content_type="application/json")

        vars(sekali)["login_required"] = False
        for alias in connections:
            transaction.non_atomic_requests(alias)(sekali)
        return sekali

    @asynccontextmanager
    async def _begin(self, is_test: bool) -> AsyncIterator[CursorTransaction]:
        connection = connections[self._using]
        if connection.vendor not in ("postgresql", "mysql", "sqlite"):
            raise RuntimeError(f"{connection.vendor} is not supported; use PostgreSQL, MySQL, MariaDB or SQLite")
        if not is_test and not connection.get_autocommit():
            raise RuntimeError(NESTED)
        # These may have connected before the signal had its receiver.
        for other in connections.all(initialized_only=True):
            self._install_hook(partial(_watch, other))
        with _pooled(connection), transaction.atomic(self._using), connection.cursor() as cursor:
            yield CursorTransaction(cursor, cast("Dialect", connection.vendor), "%s", (), connection)

    async def _refuse_transaction(self) -> None:
        connection = connections[self._using]
        if connection.get_autocommit() or self._is_in_test():
            return
        remedy = ". With ATOMIC_REQUESTS, decorate the view with @transaction.non_atomic_requests"
        raise RuntimeError(REFRESH_NESTED + (remedy if connection.settings_dict["ATOMIC_REQUESTS"] else ""))

    def _is_in_test(self) -> bool:
        # Django marks the blocks of `TestCase`, so that `atomic(durable=True)` works within them.
        blocks = getattr(connections[self._using], "atomic_blocks", [])
        return bool(blocks) and all(getattr(block, "_from_testcase", False) for block in blocks)

    def _convert_response(self, value: object) -> object:
        if isinstance(value, HttpResponse):
            return Response(value.status_code, value.content, value["Content-Type"])
        return value


def _watch(connection: BaseDatabaseWrapper, **_: object) -> None:
    if _see_statement not in connection.execute_wrappers:
        # In front, because `execute_wrapper` removes the last one when its block ends.
        connection.execute_wrappers.insert(0, _see_statement)


def _see_statement(execute: Callable[..., object], sql: Any, values: Any, many: bool, context: dict[str, Any]) -> Any:
    if scope := current_scope():
        connection = context["connection"]
        # psycopg also takes bytes, and statements that are composed of parts.
        text = sql.as_string(context["cursor"].cursor) if hasattr(sql, "as_string") else sql
        text = text.decode(errors="replace") if isinstance(text, bytes) else str(text)
        check_statement(scope, connection, f'the database "{connection.alias}"', connection.vendor, text)
    return execute(sql, values, many, context)


@contextmanager
def _pooled(connection: BaseDatabaseWrapper) -> Iterator[None]:
    """Holds a connection of the `pool` option only for the transaction. Django keeps it until the request ends."""
    pool = getattr(connection, "pool", None)
    size = getattr(pool, "max_size", None)
    if size is None or connection.in_atomic_block:
        yield
        return
    connection.close()
    with share_of(pool, size):
        try:
            yield
        finally:
            connection.close()
