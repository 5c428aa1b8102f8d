"""Measures what one operation costs the command, the server and the database together."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from databases import Database, processor_seconds

SEKALI = os.environ.get("SEKALI", "sekali")
# The server starts some of its background work only once a minute.
PATIENCE_SECONDS = 120


@dataclass
class Cost:
    """What an operation took. The memory is the command's, or else the server's."""

    wall_seconds: float
    processor_seconds: float
    statements: int
    reads: int
    megabytes: float


def run(command: str, exit_code: int = 0) -> tuple[float, float]:
    """Run a command whose arguments have no spaces. Return its processor time and its peak memory."""
    # A child of this process would start with this process's memory as its peak.
    timed = ["/usr/bin/time", "--quiet", "--format=%M", "--output=peak.txt", SEKALI, *command.split()]
    with Path("errors.txt").open("w") as errors:
        process = subprocess.Popen(timed, stdout=subprocess.DEVNULL, stderr=errors)
    _, status, usage = os.wait4(process.pid, 0)
    if os.waitstatus_to_exitcode(status) not in (0, exit_code):
        raise RuntimeError(f"sekali {command} failed: {Path('errors.txt').read_text()}")
    return usage.ru_utime + usage.ru_stime, int(Path("peak.txt").read_text()) / 1024


class Meter:
    """The costs of the operations at one size."""

    def __init__(self, database: Database, only: str, statements: TextIO) -> None:
        self.database = database
        self.only = only
        self.statements = statements
        self.costs: dict[str, Cost] = {}
        self.has_failed = False
        self.server: subprocess.Popen[bytes] | None = None

    def wants(self, name: str) -> bool:
        """Return whether --only takes an operation."""
        return bool(re.search(self.only, name))

    @contextmanager
    def measuring(self, name: str) -> Iterator[list[tuple[float, float]]]:
        """Measure a block. It adds what `run` returns to the list."""
        commands: list[tuple[float, float]] = []
        if self.server:
            # This resets the peak of its memory.
            Path(f"/proc/{self.server.pid}/clear_refs").write_text("5")
        self.database.reset_counters()
        began, seconds_before = time.monotonic(), self.servers_seconds()
        try:
            yield commands
        except (RuntimeError, OSError) as error:
            # A run takes long, so the other operations are still measured.
            print(f"{name}: {error}", file=sys.stderr)
            self.has_failed = True
            return

        wall, seconds = time.monotonic() - began, self.servers_seconds() - seconds_before
        seconds += sum(own for own, _ in commands)
        megabytes = max((peak for _, peak in commands), default=self.server_megabytes())
        if self.wants(name):
            self.costs[name] = Cost(wall, seconds, *self.database.counters(), megabytes)
            print(f"{name}: {self.costs[name]}", self.database.costliest(), sep="\n", file=self.statements, flush=True)

    def command(self, command: str, name: str = "", exit_code: int = 0, until: str = "") -> None:
        """Measure a command, and then the server's work until the query `until` returns 0."""
        name = name or f"`{command}`"
        if self.wants(name):
            with self.measuring(name) as commands:
                commands.append(run(command, exit_code))
                if until:
                    self.wait_for(until)

    def request(self, name: str, send: Callable[[], object]) -> None:
        """Measure a request."""
        if self.wants(name):
            with self.measuring(name):
                send()

    def wait_for(self, query: str) -> None:
        """Wait until a query returns 0. Each look costs the database time, so they become rarer."""
        began = time.monotonic()
        first_seen: dict[str, float] = {}
        while (value := self.database.sql(query)) != "0":
            now = time.monotonic()
            if now - first_seen.setdefault(value, now) > PATIENCE_SECONDS:
                raise RuntimeError(f"this stays {value}: {query}\n{Path('serve.log').read_text()[-2000:]}")
            time.sleep(0.2 + (now - began) / 20)

    @contextmanager
    def serving(self) -> Iterator[None]:
        """Run a server."""
        with Path("serve.log").open("w") as log:
            self.server = subprocess.Popen([SEKALI, "serve"], stderr=log)
        try:
            yield
        finally:
            self.server.terminate()
            self.server.wait()
            self.server = None

    def servers_seconds(self) -> float:
        """Return the processor time of the database and of Sekali's server so far."""
        return self.database.seconds() + (processor_seconds(self.server.pid) if self.server else 0)

    def server_megabytes(self) -> float:
        """Return the server's peak memory."""
        status = Path(f"/proc/{self.server.pid}/status").read_text() if self.server else ""
        peak = re.search(r"VmHWM:\s*(\d+)", status)
        return int(peak[1]) / 1024 if peak else 0
