"""Asks Sekali for a customer's state, and verifies the answer. It runs no handler."""

import asyncio
import hmac
import json
import socket
import threading
import time
from collections.abc import Sequence
from concurrent import futures
from contextlib import closing, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from typing import Any
from urllib.parse import quote, urlsplit

from ._changes import is_state
from ._protocol import MAX_BODY_BYTES, Refused, verify

DEFAULT_SECONDS = 10
MAX_SECONDS = 60
_NO_ROUTE = "`url` must be the public address of a Sekali that has `fetch_customers`, so check it, or upgrade Sekali"


class RefreshError(Exception):
    """`refresh` has not brought the customer up to date. Sekali does that later, after the customer's webhooks."""


@dataclass(frozen=True)
class Question:
    source: str
    customer: str
    tenant: str | None
    destination: str | None
    seconds: float

    def body(self) -> bytes:
        fields = {"source": self.source, "customer": self.customer, "timeout_ms": max(1, round(self.seconds * 1000))}
        optional = {"tenant": self.tenant, "destination": self.destination}
        return json.dumps(fields | {name: value for name, value in optional.items() if value}).encode()

    def is_answered_by(self, head: dict[str, Any]) -> bool:
        is_same_customer = head["source"] == self.source and head.get("customer") == self.customer
        is_same_tenant = not self.tenant or head["tenant"] == self.tenant
        return is_state(head) and "action" not in head and is_same_customer and is_same_tenant


@dataclass(frozen=True)
class _Reply:
    status: int
    signature: str
    body: bytes

    def problem(self) -> str:
        # A Sekali without this route says that it has no such source.
        hint = f" (if the source is not found: {_NO_ROUTE})" if self.status == HTTPStatus.NOT_FOUND else ""
        with suppress(ValueError, LookupError, TypeError):
            return f"Sekali answered {self.status}: {json.loads(self.body)['message'][:1000]}{hint}"
        is_other_route = self.status < HTTPStatus.INTERNAL_SERVER_ERROR
        return f"the server answered {self.status}; {_NO_ROUTE if is_other_route else 'Sekali may be down'}"


def sign(secret: str, body: bytes, now: int) -> str:
    mac = hmac.digest(secret.encode(), f"sekali-refresh-v1\n{now}\n".encode() + body, "sha256")
    return f"t={now},v1={mac.hex()}"


class Fetch:
    """One question to Sekali.

    It runs in a thread, because a socket's timeout covers neither the name lookup nor an answer that trickles.
    """

    def __init__(self, url: str, secrets: Sequence[str], question: Question) -> None:
        self._url, self._secrets, self._question = urlsplit(url), secrets, question
        if self._url.scheme not in ("http", "https") or not self._url.hostname:
            raise ValueError("`url` must begin with http:// or https://, and name a host")
        self._socket: socket.socket | None = None
        self._is_abandoned = False
        self._reply: futures.Future[_Reply] = futures.Future()

    async def state(self, is_async: bool) -> tuple[dict[str, Any], bytes]:
        """Returns the head and the body of the customer's state."""
        question = self._question
        reply = await self._wait(is_async)
        if reply.status != HTTPStatus.OK:
            raise RuntimeError(reply.problem())
        try:
            head, body = verify(self._secrets, question.destination, reply.signature, reply.body, time.time())
        except Refused as refusal:
            problem = str(refusal) if reply.signature else f"it is not signed; {_NO_ROUTE}"
            raise RuntimeError(f"the answer is refused, because {problem}") from None
        if not question.is_answered_by(head):
            raise RuntimeError("the answer is not the state of this customer")
        return head, body

    async def _wait(self, is_async: bool) -> _Reply:
        seconds = self._question.seconds
        self._reply.set_running_or_notify_cancel()
        threading.Thread(target=self._work, name="sekali-refresh", daemon=True).start()
        try:
            if is_async:
                return await asyncio.wait_for(asyncio.wrap_future(self._reply), seconds)
            return self._reply.result(seconds)
        except (TimeoutError, asyncio.TimeoutError, futures.TimeoutError):
            raise RuntimeError(f"Sekali did not answer within {seconds:g} s") from None
        except Exception as error:
            raise RuntimeError(f"Sekali cannot be reached: {error}") from error
        finally:
            self._is_abandoned = True
            if self._socket:
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)

    def _work(self) -> None:
        try:
            # During a rotation, Sekali has only one of the secrets.
            for secret in self._secrets:
                reply = self._post(secret)
                if reply.status != HTTPStatus.UNAUTHORIZED:
                    break
            self._reply.set_result(reply)
        except Exception as error:
            self._reply.set_exception(error)

    def _post(self, secret: str) -> _Reply:
        url, body = self._url, self._question.body()
        kind = HTTPSConnection if url.scheme == "https" else HTTPConnection
        path = f"{url.path.rstrip('/')}/refresh/{quote(self._question.source, safe='')}"
        host, port = url.hostname or "", url.port or kind.default_port
        with closing(kind(host, port, timeout=self._question.seconds)) as connection:
            connection.connect()
            self._socket = connection.sock
            if self._is_abandoned:
                raise TimeoutError
            headers = {"Content-Type": "application/json", "Sekali-Signature": sign(secret, body, int(time.time()))}
            connection.request("POST", path, body, headers)
            with connection.getresponse() as answer:
                text = answer.read(MAX_BODY_BYTES)
                if answer.length:
                    raise ConnectionError("its answer broke off")
                return _Reply(answer.status, answer.getheader("Sekali-Signature", ""), text)
