from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DEFAULT_DB_ALIAS

from sekali_app._handlers import KEEP_DAYS
from sekali_app.django import Handlers


class Command(BaseCommand):
    help = "Deletes old receipts. Their events would run again if they came again."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--days", type=int, default=KEEP_DAYS, help=f"how long to keep them ({KEEP_DAYS})")
        parser.add_argument("--database", default=DEFAULT_DB_ALIAS)

    def handle(self, *args: Any, **options: Any) -> None:
        try:
            deleted = Handlers(secret="no request is verified", using=options["database"]).prune(options["days"])
        except ValueError as error:
            raise CommandError(error) from error
        self.stdout.write(f"receipts deleted: {deleted}")
