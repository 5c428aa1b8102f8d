import os

from sekali_app import Event
from sekali_app.sqlalchemy import Handlers  # or AsyncHandlers, with an async_sessionmaker
from sqlalchemy import create_engine
from sqlalchemy.orm import Session, sessionmaker

sessions = sessionmaker(create_engine(os.environ["DATABASE_URL"]))
webhooks = Handlers(secret=os.environ["SEKALI_APP_SECRET"], sessions=sessions)


# Runs once for every event. Write only through `session`, and add in SQL, since other code may write too.
# Two events can report one payment, so first insert its id into a table with a unique key.
# If a row that you need is not there yet, raise sekali_app.Wait("why").
@webhooks.each("SOURCE", "*")
def count(event: Event, session: Session) -> None:
    print("each", event.id, event.payload)


# Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
# If several entities write one row, keep a row for each, and derive the shared value under `lock`.
@webhooks.latest("SOURCE", "a-type-of-your-choice.*")
def keep_state(event: Event, session: Session) -> None:
    print("latest", event.id, event.entity)


# Runs after the commit, at least once. Send emails and queue jobs here.
@webhooks.after("SOURCE", "*")
def notify(event: Event) -> None:
    print("after", event.id, event.key)
