"""Applies one event with once(). Prints each stage, and continues after a line of input."""

import importlib
import os
import sqlite3
import sys
from urllib.parse import urlsplit

from once import once

url = urlsplit(os.environ["DATABASE_URL"])
mysql = url.scheme == "mysql"
if url.scheme == "sqlite":
    database = sqlite3.connect(url.path, timeout=20)
else:
    database = importlib.import_module("pymysql" if mysql else "pg8000.dbapi").connect(
        host=url.hostname, port=url.port, user=url.username, password=url.password, database=url.path[1:]
    )
transaction = database.cursor()
print("begun", flush=True)
if once(transaction, sys.argv[1], mysql=mysql):
    transaction.execute("insert into ledger values ('e')")
print("written", flush=True)
input()
database.commit()
print("committed", flush=True)
input()
