"""What a Python handler behind Sekali needs. Copy this file."""

import base64
import hmac
import re
import sqlite3
import time
from collections.abc import Mapping
from typing import Protocol

TOLERANCE_SECONDS = 300


class Cursor(Protocol):
    """A DB-API cursor."""

    @property
    def rowcount(self) -> int: ...

    def execute(self, sql: str, parameters: tuple[str], /) -> object: ...


def verify(secret: str, headers: Mapping[str, str], body: bytes) -> str | None:
    """Returns the idempotency key if Sekali signed the request, and None otherwise."""
    signing_key = base64.b64decode(secret.removeprefix("whsec_"))
    if not signing_key:
        raise ValueError("the secret is empty")
    headers = {name.lower(): value for name, value in headers.items()}
    # webhook-id equals Idempotency-Key, and the signature covers it.
    key = headers.get("webhook-id", "")
    sent = headers.get("webhook-timestamp", "")
    expected = b"v1," + base64.b64encode(hmac.digest(signing_key, f"{key}.{sent}.".encode() + body, "sha256"))
    signatures = headers.get("webhook-signature", "").encode().split()
    is_signed = any(hmac.compare_digest(signature, expected) for signature in signatures)
    return key if is_signed and abs(time.time() - int(sent)) <= TOLERANCE_SECONDS else None


def once(transaction: Cursor, key: str, *, mysql: bool = False) -> bool:
    """Stores the key, and returns whether it is new. A concurrent duplicate waits for the transaction."""
    # MySQL would truncate other keys, or ignore their case.
    if not re.fullmatch("[0-9a-f]{64}", key):
        raise ValueError('set forward.idempotency_key = "scoped"')
    placeholder = "?" if isinstance(transaction, sqlite3.Cursor) else "%s"
    into = f"into webhook_once (idempotency_key) values ({placeholder})"
    transaction.execute(f"insert ignore {into}" if mysql else f"insert {into} on conflict do nothing", (key,))
    return transaction.rowcount == 1
