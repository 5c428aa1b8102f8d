import sqlite3
from contextlib import closing

import pytest
from sekali_app.dbapi import Handlers
from support import SECRET


@pytest.fixture
def webhooks(tmp_path):
    webhooks = Handlers(secret=SECRET, connect=lambda: sqlite3.connect(tmp_path / "app.db"))
    webhooks.migrate()
    return webhooks


@pytest.fixture
def sql(tmp_path):
    """Runs a statement on a connection of its own, and returns the first column."""

    def run(text):
        with closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as connection:
            return [row[0] for row in connection.execute(text)]

    run("create table ledger (entry text primary key)")
    return run
