"""The library's statements on a DB-API cursor."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._store import Dialect

NESTED = "a transaction is already open, so the handlers' work would not be committed when Sekali is told that it is"


@dataclass(frozen=True)
class CursorTransaction:
    cursor: Any
    dialect: Dialect
    placeholder: str
    arguments: tuple[object, ...]

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        self.cursor.execute(sql.replace("?", self.placeholder), values)
        return int(self.cursor.rowcount)

    async def fetch(self, sql: str, values: Sequence[object]) -> str | None:
        await self.execute(sql, values)
        for row in self.cursor.fetchall():
            return str(next(iter(row.values() if isinstance(row, Mapping) else row)))
        return None
