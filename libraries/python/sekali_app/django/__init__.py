"""Handlers in the transaction of Django's ORM. Add "sekali_app.django" to INSTALLED_APPS, and migrate."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import cast

from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.http import HttpRequest, HttpResponse
from django.views.decorators.csrf import csrf_exempt

from .._cursor import NESTED, CursorTransaction
from .._event import Response
from .._handlers import SyncHandlers
from .._protocol import MAX_BODY_BYTES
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
    ) -> None:
        super().__init__(secret=secret, destination=destination, once_table=once_table)
        self._using = using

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
        with transaction.atomic(self._using), connection.cursor() as cursor:
            yield CursorTransaction(cursor, cast("Dialect", connection.vendor), "%s", ())

    def _convert_response(self, value: object) -> object:
        if isinstance(value, HttpResponse):
            return Response(value.status_code, value.content, value["Content-Type"])
        return value
