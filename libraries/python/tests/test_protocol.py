import base64
import json
from pathlib import Path

import pytest
from sekali_app._event import read_event
from sekali_app._plan import position_key
from sekali_app._protocol import Refused, verify
from sekali_app._refresh import sign

VECTORS = json.loads(Path("vectors.json").read_text())


def read(vector):
    secrets = ["fake-older-secret", VECTORS["secret"]]
    return verify(secrets, VECTORS["destination"], vector["signature"], base64.b64decode(vector["body"]), vector["now"])


@pytest.mark.parametrize("vector", VECTORS["requests"], ids=lambda vector: vector["name"])
def test_request(vector):
    if "refused" in vector:
        with pytest.raises(Refused, match=vector["refused"]):
            read(vector)
        return
    event = read_event(*read(vector))
    assert vector["event"] == {
        "id": event.id,
        "type": event.type,
        "entity": event.entity,
        "version": event.version and str(event.version),
        "time_seconds": event.time and event.time.timestamp(),
        "key": event.key,
        "body": base64.b64encode(event.body).decode(),
        "payload": event.payload and {name: str(value) for name, value in event.payload.items()},
    }


def test_signature_of_refresh():
    vector = VECTORS["refresh"]
    assert sign(VECTORS["secret"], base64.b64decode(vector["body"]), vector["now"]) == vector["signature"]


@pytest.mark.parametrize("vector", VECTORS["positions"])
def test_position(vector):
    head, _ = read(VECTORS["requests"][0])
    assert position_key(head, vector["group"], vector["by"]) == vector["id"]
