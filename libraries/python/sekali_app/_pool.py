"""Keeps the library's transactions to half of a connection pool, so that a backlog leaves the rest to the pages."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from weakref import WeakKeyDictionary

from ._protocol import Unavailable

WAIT_SECONDS = 5.0
"""Half of a destination's default `timeout`, so that Sekali still gets the answer."""
_BUSY = "handlers already use their half of the connection pool; enlarge it, or lower the destination's concurrency"

_shares: WeakKeyDictionary[object, threading.Semaphore] = WeakKeyDictionary()
_async_shares: WeakKeyDictionary[object, asyncio.Semaphore] = WeakKeyDictionary()


@contextmanager
def share_of(pool: object, size: int) -> Iterator[None]:
    share = _shares.setdefault(pool, threading.Semaphore(max(1, size // 2)))
    if not share.acquire(timeout=WAIT_SECONDS):
        raise Unavailable(_BUSY)
    try:
        yield
    finally:
        share.release()


@asynccontextmanager
async def async_share_of(pool: object, size: int) -> AsyncIterator[None]:
    share = _async_shares.setdefault(pool, asyncio.Semaphore(max(1, size // 2)))
    try:
        await asyncio.wait_for(share.acquire(), WAIT_SECONDS)
    except asyncio.TimeoutError:
        raise Unavailable(_BUSY) from None
    try:
        yield
    finally:
        share.release()
