from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DEFAULT_DB_ALIAS

from sekali_app.django import Handlers


class Command(BaseCommand):
    help = "Lists the calls of tasks that have not run yet, or drops them."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--drop", metavar="ID_OR_TASK", help="never run this call, or this task's pending calls")
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS)

    def handle(self, *args: Any, **options: Any) -> None:
        handlers = Handlers(secret="no request is verified", using=options["database"])
        try:
            self.stdout.write(handlers._wait_for(handlers._list_or_drop_calls(options["drop"])))
        except LookupError as error:
            raise CommandError(error) from error
