"""The library's two tables, and all of its SQL.

Every decision is made by a write, because a read on MySQL may see an old snapshot.
"""

import secrets
import time
from collections.abc import Mapping, Sequence
from typing import Any, Literal, Protocol

Dialect = Literal["postgresql", "mysql", "sqlite"]
_INTO_POSITIONS = "into sekali_positions (id, token, entity, entity_order, time_order)"
_INSERT_POSITION = f"insert {_INTO_POSITIONS} values (?, ?, ?, ?, ?)"
_EMPTY_LOCKS = "from sekali_positions where token = '' and entity = ''"
_IS_NEWER = "case when entity = ? then cast(entity_order as binary) <= ? else cast(time_order as binary) < ? end"
_OR_MOVE_ON_MYSQL = (
    f"on duplicate key update entity_order = if({_IS_NEWER}, ?, entity_order), entity = if({_IS_NEWER}, ?, entity), "
    f"time_order = if({_IS_NEWER}, ?, time_order), token = if({_IS_NEWER}, values(token), token)"
)
"""Each assignment sees the earlier ones. In this order, the condition has the same result for all four.

The event's entity, position and time are parameters, since MariaDB changes `values(column)` when it assigns a `text`.
"""


class Transaction(Protocol):
    """An open transaction of the application's database layer. Statements have `?` for their parameters."""

    @property
    def dialect(self) -> Dialect: ...

    @property
    def arguments(self) -> tuple[object, ...]:
        """What handlers get after the event."""

    @property
    def connection(self) -> object:
        """What the hook that sees statements calls this connection. None if the layer has no hook."""

    def write(self, sql: str, values: Sequence[object]) -> None:
        """Runs a statement for code that cannot await it. It belongs to the savepoint that is open."""

    async def execute(self, sql: str, values: Sequence[object] = ()) -> int:
        """Returns the number of changed rows."""

    async def fetch(self, sql: str, values: Sequence[object]) -> list[tuple[Any, ...]]: ...

    async def flush(self) -> None:
        """Sends the writes that the layer has held back."""


# A platform such as Supabase grants each new table to the roles of its public API.
REVOKE_PUBLIC = """do $$ declare command text; begin for command in
    select distinct 'revoke all on ' || table_name || ' from ' || grantee from information_schema.table_privileges
    where table_schema = current_schema() and table_name in ('sekali_receipts', 'sekali_positions')
        and grantee in ('PUBLIC', 'anon', 'authenticated')
loop execute command; end loop; end $$"""


def schema(dialect: Dialect) -> list[str]:
    is_mysql = dialect == "mysql"
    receipts = "id varchar(64) primary key, token varchar(32) not null, created_at bigint not null, outcome "
    receipts += "longtext not null, index sekali_receipts_age (created_at)" if is_mysql else "text not null"
    positions = "id varchar(64) primary key, token varchar(32) not null, entity varchar(64) not null, "
    positions += "entity_order text not null, time_order text not null"
    engine = " engine = InnoDB" if is_mysql else ""
    return [
        f"create table if not exists sekali_receipts ({receipts}){engine}",
        *([] if is_mysql else ["create index if not exists sekali_receipts_age on sekali_receipts (created_at)"]),
        f"create table if not exists sekali_positions ({positions}){engine}",
        *([REVOKE_PUBLIC] if dialect == "postgresql" else []),
    ]


async def open_receipt(tx: Transaction, key: str, token: str, outcome: str = "") -> bool:
    """Inserts a receipt, and returns whether its key is new. A twin waits for the first transaction to end."""
    return await tx.execute(_insert_if_new(tx), [key, token, int(time.time()), outcome]) == 1


def _insert_if_new(tx: Transaction) -> str:
    into = "into sekali_receipts (id, token, created_at, outcome) values (?, ?, ?, ?)"
    return f"insert ignore {into}" if tx.dialect == "mysql" else f"insert {into} on conflict do nothing"


async def lock_receipt(tx: Transaction, key: str, token: str) -> bool:
    """Gives a finished receipt this token. A read then sees its current outcome, also on MySQL."""
    return await tx.execute("update sekali_receipts set token = ? where id = ? and outcome <> ''", [token, key]) == 1


async def close_receipt(tx: Transaction, key: str, token: str, outcome: str) -> bool:
    """Stores the outcome. Returns False if the receipt is gone, because its transaction was rolled back."""
    sql = "update sekali_receipts set outcome = ? where id = ? and token = ?"
    return await tx.execute(sql, [outcome, key, token]) == 1


async def read_receipt(tx: Transaction, key: str) -> str | None:
    rows = await tx.fetch("select outcome from sekali_receipts where id = ?", [key])
    return str(rows[0][0]) if rows else None


def add_call(tx: Transaction, key: str, call: str) -> None:
    """Leaves an existing row as it is, so that a resend does not repeat a finished call."""
    tx.write(_insert_if_new(tx), [key, "pending", int(time.time()), call])


async def read_pending(tx: Transaction, ids: tuple[str, str] | None) -> list[tuple[Any, ...]]:
    """Returns the id, time and text of each pending call, or of those in a range of ids."""
    sql = "select id, created_at, outcome from sekali_receipts where token = 'pending'"
    return await tx.fetch(f"{sql} and id between ? and ?" if ids else sql, ids or ())


async def finish_call(tx: Transaction, key: str) -> bool:
    sql = "update sekali_receipts set token = '', outcome = '{}' where id = ? and token = 'pending'"
    return await tx.execute(sql, [key]) == 1


async def take_lock(tx: Transaction, key: str) -> None:
    """Waits for the lock's holder. The write also fails a transaction whose snapshot is older than that commit."""
    token = secrets.token_hex(16)
    await tx.execute(f"{_insert_or_update(tx)} token = ?", [key, token, "", "", "", token])


async def take_lock_keeping_token(tx: Transaction, key: str) -> None:
    """Takes a lock as `take_lock` does, but makes no `prepare` run again. A new row gets an empty token."""
    await tx.execute(f"{_insert_or_update(tx)} token = sekali_positions.token", [key, "", "", "", ""])


def _insert_or_update(tx: Transaction) -> str:
    conflict = "on duplicate key update" if tx.dialect == "mysql" else "on conflict (id) do update set"
    return f"{_INSERT_POSITION} {conflict}"


async def read_lock(tx: Transaction, key: str) -> str:
    """Returns the lock's last committed token. A missing row counts as an empty token."""
    rows = await tx.fetch("select token from sekali_positions where id = ?", [key])
    return str(rows[0][0]) if rows else ""


async def take_unchanged_lock(tx: Transaction, key: str, seen: str) -> bool:
    """Takes the lock, unless another event has changed its token since `read_lock` returned `seen`."""
    if not seen:
        await take_lock_keeping_token(tx, key)
    sql = "update sekali_positions set token = ? where id = ? and token = ?"
    return await tx.execute(sql, [secrets.token_hex(16), key, seen]) == 1


async def advance(tx: Transaction, key: str, token: str, order: Mapping[str, str]) -> bool:
    """Moves a position to this event and locks it. Returns False if a newer event has it."""
    entity, position, at = place = [order["entity"], order["position"], order["time"]]
    if tx.dialect != "mysql":
        return await tx.execute(f"{_INSERT_POSITION} {_or_move(tx.dialect)}", [key, token, *place]) == 1

    # MySQL counts 1 for an insert and 2 for an update. Some drivers also count 1 for a refused
    # update, so the statement has the row twice, with different tokens. A new position counts 3, a
    # moved one 4, a late one at most 2.
    rows = [key, "", *place, key, token, *place]
    moves = [*place, position, *place, entity, *place, at, *place]
    return await tx.execute(f"{_INSERT_POSITION}, (?, ?, ?, ?, ?) {_OR_MOVE_ON_MYSQL}", [*rows, *moves]) > 2


async def open_and_advance(
    tx: Transaction, key: str, position_key: str, token: str, order: Mapping[str, str]
) -> tuple[bool, bool]:
    """Does `open_receipt` and `advance` in one statement on PostgreSQL, and returns both results.

    A known key moves no position.
    """
    sql = (
        f"with receipt as ({_insert_if_new(tx)} returning 1), "
        f"moved as (insert {_INTO_POSITIONS} select ?, ?, ?, ?, ? from receipt {_or_move(tx.dialect)} returning 1) "
        "select true as written from receipt union all select true from moved"
    )
    position = [position_key, token, order["entity"], order["position"], order["time"]]
    written = await tx.fetch(sql, [key, token, int(time.time()), "", *position])
    return len(written) > 0, len(written) > 1


def _or_move(dialect: Dialect) -> str:
    """Returns the end of an insert on PostgreSQL or SQLite, which moves an existing position unless that is newer."""
    columns = ("token", "entity", "entity_order", "time_order")
    as_bytes = 'collate "C"' if dialect == "postgresql" else ""
    moves = ", ".join(f"{column} = excluded.{column}" for column in columns)
    return (
        f"on conflict (id) do update set {moves} where case when sekali_positions.entity = excluded.entity "
        f"then sekali_positions.entity_order {as_bytes} <= excluded.entity_order "
        f"else sekali_positions.time_order {as_bytes} < excluded.time_order end"
    )


async def prune_some(tx: Transaction, before: int) -> int:
    old = "select id from sekali_receipts where created_at < ? and token <> 'pending' limit 1000"
    return await tx.execute(f"delete from sekali_receipts where id in (select id from ({old}) as old_ones)", [before])


async def read_empty_locks(tx: Transaction, after_id: str) -> list[str]:
    """Returns the ids of the next locks whose token is empty. Such a row means the same as none."""
    rows = await tx.fetch(f"select id {_EMPTY_LOCKS} and id > ? order by id limit 500", [after_id])
    return [str(row[0]) for row in rows]


async def delete_empty_locks(tx: Transaction, ids: Sequence[str]) -> None:
    """Takes ids, because on MySQL a `delete` locks every row that it scans."""
    await tx.execute(f"delete {_EMPTY_LOCKS} and id in ({', '.join('?' * len(ids))})", ids)


def is_conflict(error: BaseException) -> bool:
    """Returns whether the database asks for the transaction to be run again."""
    return _has_code(error, ("40001", "40P01", 1020, 1213, "database is locked"))


def is_contention(error: BaseException) -> bool:
    """Returns whether a statement has conflicted with another transaction, or timed out."""
    return is_conflict(error) or _has_code(error, ("55P03", "57014", 1205))


def _has_code(error: BaseException | None, codes: Sequence[object], depth: int = 0) -> bool:
    if error is None or depth > 6:
        return False
    first = error.args[0] if error.args else None
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    # pg8000 and the MySQL drivers pass the code as the first argument.
    code = first.get("C") if isinstance(first, dict) else first
    return state in codes or code in codes or _has_code(error.__cause__, codes, depth + 1)
