import os

from sekali_app import Event
from sekali_app.django import Handlers

webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"])


# Runs once for every event, in a transaction. Add with F("credits") + 100, since other code may write too.
# Two events can report one payment, so first insert its id into a table with a unique key.
# If a row that you need is not there yet, raise sekali_app.Wait("why").
@webhooks.each("SOURCE", "*")
def count(event: Event) -> None:
    print("each", event.id, event.payload)


# Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
# If several entities write one row, keep a row for each, and derive the shared value under `lock`.
@webhooks.latest("SOURCE", "a-type-of-your-choice.*")
def keep_state(event: Event) -> None:
    print("latest", event.id, event.entity)


# Runs after the commit, at least once. Send emails and queue jobs here.
@webhooks.after("SOURCE", "*")
def notify(event: Event) -> None:
    print("after", event.id, event.key)
