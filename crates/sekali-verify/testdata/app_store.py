"""Makes the App Store's vectors for senders.py, with a chain of its own. Keys and nonces are fixed, so the output never changes."""

import base64
import hashlib
import json
from collections.abc import Iterator
from typing import Any

Point = tuple[int, int]

# The curve P-256: its prime, its order and its generator.
PRIME = 2**256 - 2**224 + 2**192 + 2**96 - 1
ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
GENERATOR = (
    0x6B17D1F2E12C4247F8BCE6E563A440F277037D812DEB33A0F4A13945D898C296,
    0x4FE342E2FE1A7F9B8EE7EB4A7C0F9E162BCE33576B315ECECBB6406837BF51F5,
)
# Object identifiers, in DER.
ECDSA_SHA256, EC_KEY, P256 = "2a8648ce3d040302", "2a8648ce3d0201", "2a8648ce3d030107"
COMMON_NAME, BASIC_CONSTRAINTS = "550403", "551d13"
LEAF_PURPOSE, ISSUER_PURPOSE = "2a864886f76364060b01", "2a864886f76364060201"


def add(one: Point, other: Point) -> Point:
    (x1, y1), (x2, y2) = one, other
    rise, run = (3 * x1 * x1 - 3, 2 * y1) if one == other else (y2 - y1, x2 - x1)
    slope = rise * pow(run, -1, PRIME)
    x = (slope * slope - x1 - x2) % PRIME
    return x, (slope * (x1 - x) - y1) % PRIME


def times(factor: int) -> Point:
    point = GENERATOR
    for bit in f"{factor:b}"[1:]:
        point = add(point, point)
        point = add(point, GENERATOR) if bit == "1" else point
    return point


def number(data: bytes) -> int:
    return int.from_bytes(hashlib.sha256(data).digest(), "big")


def sign(name: str, data: bytes) -> Point:
    """Signs with the obviously fake key that is the hash of a name."""
    nonce = number(name.encode() + data) % ORDER
    r = times(nonce)[0] % ORDER
    return r, pow(nonce, -1, ORDER) * (number(data) + r * number(name.encode())) % ORDER


def der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = len(content).to_bytes(1 + (len(content) > 255), "big")
    return bytes([tag]) + (size if len(content) < 128 else bytes([128 + len(size)]) + size) + content


def identified(oid: str, *parts: bytes) -> bytes:
    return der(0x30, der(6, bytes.fromhex(oid)), *parts)


def integer(value: int) -> bytes:
    return der(2, value.to_bytes(value.bit_length() // 8 + 1, "big"))


def certificate(subject: str, issuer: str, purpose: str | None, until: bytes = b"350101000000Z") -> bytes:
    issued_by, issued_to = (der(0x30, der(0x31, identified(COMMON_NAME, der(12, name.encode())))) for name in (issuer, subject))
    x, y = times(number(subject.encode()))
    key = der(0x30, identified(EC_KEY, der(6, bytes.fromhex(P256))), der(3, b"\0\4", x.to_bytes(32, "big"), y.to_bytes(32, "big")))
    is_authority = [] if "leaf" in subject else [der(1, b"\xff")]
    extensions = [identified(BASIC_CONSTRAINTS, der(4, der(0x30, *is_authority)))]
    extensions += [identified(purpose, der(4, der(5)))] if purpose else []
    validity, algorithm = der(0x30, der(0x17, b"200101000000Z"), der(0x17, until)), identified(ECDSA_SHA256)
    signed = der(0x30, der(0xA0, integer(2)), integer(1), algorithm, issued_by, validity, issued_to, key, der(0xA3, der(0x30, *extensions)))
    return der(0x30, signed, algorithm, der(3, b"\0", der(0x30, *map(integer, sign(issuer, signed)))))


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def token(claims: dict[str, Any], chain: list[bytes], key: str = "fake leaf") -> str:
    header = {"alg": "ES256", "x5c": [base64.b64encode(one).decode() for one in chain]}
    signed = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
    return f"{signed}.{base64url(b''.join(half.to_bytes(32, 'big') for half in sign(key, signed.encode())))}"


def vectors(now: int, url: str) -> Iterator[dict[str, Any]]:
    root, issuer = certificate("fake root", "fake root", None), certificate("fake issuer", "fake root", ISSUER_PURPOSE)
    chain = [certificate("fake leaf", "fake issuer", LEAF_PURPOSE), issuer, root]
    app = {"bundleId": "com.example.app", "environment": "Production"}

    def body(chain: list[bytes], key: str = "fake leaf", inner_key: str = "fake leaf") -> str:
        transaction = token({**app, "originalTransactionId": "1001", "signedDate": now * 1000}, chain, inner_key)
        claims = {"notificationType": "SUBSCRIBED", "subtype": "INITIAL_BUY", "notificationUUID": "uuid-1", "signedDate": now * 1000}
        return json.dumps({"signedPayload": token({**claims, "data": {**app, "signedTransactionInfo": transaction}}, chain, key)})

    params = {"bundle_id": "com.example.app", "root_sha256": hashlib.sha256(root).hexdigest()}
    expired = certificate("fake leaf", "fake issuer", LEAF_PURPOSE, b"240101000000Z")
    cases: list[tuple[str, str, str, dict[str, str]]] = [
        ("an event that counts", "valid", body(chain), params),
        ("signed by somebody else", "invalid_signature", body(chain, key="fake other"), params),
        ("its transaction is signed by somebody else", "invalid_signature", body(chain, inner_key="fake other"), params),
        ("for another app", "invalid_signature", body(chain), {**params, "bundle_id": "com.example.other"}),
        ("its root is not Apple's", "untrusted_key", body(chain), {"bundle_id": "com.example.app"}),
        ("its certificate has expired", "untrusted_key", body([expired, issuer, root]), params),
        ("not signed", "missing_header", "{}", params),
    ]
    for index, (about, expect, text, settings) in enumerate(cases, 1):
        event = {"event_id": "uuid-1", "event_type": "SUBSCRIBED.INITIAL_BUY", "entity_id": "1001"} if expect == "valid" else {}
        yield {
            "id": f"app-store-{index:03}", "provider": "app-store", "description": about, "source": "the preset's `confirmed`",
            "origin": "computed", "secret": "", "method": "POST", "url": url, "headers": {"Content-Type": "application/json"},
            "body": text, "now": now, "expect": expect, "params": settings, **event,
        }  # fmt: skip
