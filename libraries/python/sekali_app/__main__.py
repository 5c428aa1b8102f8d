"""Prints the library's tables, creates them, deletes old receipts, or lists the pending calls of tasks."""

import argparse
import asyncio
import importlib
import sys
from typing import get_args

from ._handlers import KEEP_DAYS, BaseHandlers
from ._store import Dialect, schema


def main() -> None:
    parser = argparse.ArgumentParser(prog="sekali-app", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("schema", help="print the SQL").add_argument("dialect", choices=get_args(Dialect))
    migrate = commands.add_parser("migrate", help="create the tables if they are missing")
    prune = commands.add_parser("prune", help="delete old receipts")
    prune.add_argument("--days", type=int, default=KEEP_DAYS, help=f"how long to keep them ({KEEP_DAYS})")
    tasks = commands.add_parser("tasks", help="list the calls of tasks that have not run yet")
    tasks.add_argument("--drop", metavar="ID_OR_TASK", help="never run this call, or this task's pending calls")
    for command in (migrate, prune, tasks):
        command.add_argument("handlers", metavar="MODULE:NAME", help="your Handlers, such as webhooks:webhooks")
    arguments = parser.parse_args()
    if arguments.command == "schema":
        print(*(f"{statement};" for statement in schema(arguments.dialect)), sep="\n")
        return

    module, _, name = arguments.handlers.partition(":")
    sys.path.insert(0, "")
    handlers = getattr(importlib.import_module(module), name or "webhooks", None)
    if not isinstance(handlers, BaseHandlers):
        parser.error(f"{arguments.handlers} is not a Handlers object")
    run = asyncio.run if handlers.is_async else handlers._wait_for
    if arguments.command == "migrate":
        run(handlers._migrate())
    elif arguments.command == "tasks":
        try:
            print(run(handlers._list_or_drop_calls(arguments.drop)))
        except LookupError as error:
            sys.exit(str(error))
    elif arguments.days < 1:
        parser.error("--days must be at least 1")
    else:
        print(f"receipts deleted: {run(handlers._prune(arguments.days))}")


if __name__ == "__main__":
    main()
