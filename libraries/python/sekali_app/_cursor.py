"""The library's statements on a DB-API cursor."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._store import Dialect

NESTED = "a transaction is already open, so the handlers' work would not be committed when Sekali is told that it is"
REFRESH_NESTED = "it was called in a transaction, whose rollback would undo its work; commit first"


@dataclass(frozen=True)
class CursorTransaction:
    cursor: Any
    dialect: Dialect
    placeholder: str
    arguments: tuple[object, ...]
    connection: object = None

    def write(self, sql: str, values: Sequence[object]) -> None:
        self.cursor.execute(sql.replace("?", self.placeholder), values)

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        self.write(sql, values)
        return int(self.cursor.rowcount)

    async def fetch(self, sql: str, values: Sequence[object]) -> list[tuple[Any, ...]]:
        self.write(sql, values)
        return [tuple(row.values() if isinstance(row, Mapping) else row) for row in self.cursor.fetchall()]

    async def flush(self) -> None:
        return
