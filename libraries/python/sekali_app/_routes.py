"""The handlers' route as an ASGI and as a WSGI application."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from ._protocol import MAX_BODY_BYTES

Message = MutableMapping[str, Any]
Answer = Callable[[str, bytes], tuple[int, bytes]]
StartResponse = Callable[[str, list[tuple[str, str]]], object]


@dataclass(frozen=True)
class Asgi:
    answer: Callable[[str, bytes], Awaitable[tuple[int, bytes]]]
    answer_in_thread: Answer | None

    async def __call__(
        self, scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]]
    ) -> None:
        if scope["type"] != "http":
            return
        signature = dict(scope["headers"]).get(b"sekali-signature", b"").decode("latin-1")
        body, has_more = bytearray(), True
        while has_more and len(body) <= MAX_BODY_BYTES:
            message = await receive()
            body += message.get("body", b"")
            has_more = message.get("more_body", False)
        if self.answer_in_thread:
            status, text = await asyncio.to_thread(self.answer_in_thread, signature, bytes(body))
        else:
            status, text = await self.answer(signature, bytes(body))
        headers = [(b"content-type", b"application/json")]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": text})


@dataclass(frozen=True)
class Wsgi:
    answer: Answer

    def __call__(self, environ: Mapping[str, Any], start: StartResponse) -> list[bytes]:
        length = environ.get("CONTENT_LENGTH") or ""
        if length.isdecimal():
            size = min(int(length), MAX_BODY_BYTES)
        else:
            size = MAX_BODY_BYTES if environ.get("wsgi.input_terminated") else 0
        status, text = self.answer(environ.get("HTTP_SEKALI_SIGNATURE", ""), environ["wsgi.input"].read(size))
        start(f"{status} {HTTPStatus(status).phrase}", [("Content-Type", "application/json")])
        return [text]
