"""Private database servers for bench/commands, each with the counters that it has."""

import os
import shutil
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path

ROOT = Path(__file__).parents[2]


def free_port() -> int:
    """Return a port of the loopback interface that nothing listens on."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


def processor_seconds(pid: int) -> float:
    """Return the processor time of a process and of its children, living or not."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    own = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
    return own + sum(processor_seconds(int(child)) for child in children)


class Database(ABC):
    """A server with any number of databases, of which one is in use."""

    title: str
    # The name of the dump in fixtures/released, and of the argument that chooses this server.
    kind: str
    # What `counters` counts besides statements.
    reads = ""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.name = ""
        self.port = free_port()
        self.process: subprocess.Popen[bytes] | None = None

    @abstractmethod
    def url(self) -> str:
        """Return the URL of the database in use."""

    @abstractmethod
    def client(self) -> list[str]:
        """Return the command that runs its standard input, and prints bare values."""

    @abstractmethod
    def columns(self, table: str) -> list[str]:
        """List a table's columns."""

    @abstractmethod
    def copy_from(self, name: str, table: str, columns: str) -> None:
        """Copy these columns of a table's rows from another database."""

    @abstractmethod
    def analyze(self) -> None:
        """Bring the planner's statistics up to date."""

    def counters(self) -> tuple[int, int]:
        """Return the statements and the `reads` since `reset_counters`."""
        return 0, 0

    def reset_counters(self) -> None:
        """Start to count."""
        return

    def costliest(self) -> str:
        """Describe the costliest statements since `reset_counters`."""
        return ""

    def create(self, name: str) -> None:
        """Create an empty database, and use it."""
        self.sql(f"create database {name}")
        self.name = name

    def sql(self, statements: str) -> str:
        """Run statements, and return their results."""
        ran = subprocess.run(self.client(), input=statements + ";", capture_output=True, text=True, check=False)
        if ran.returncode:
            raise RuntimeError(ran.stderr)
        return ran.stdout.strip()

    def seconds(self) -> float:
        """Return the server's processor time so far."""
        return processor_seconds(self.process.pid) if self.process else 0

    def start(self, command: list[str]) -> None:
        """Start the server, and wait until it answers."""
        with (self.folder / "log").open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder)
        while subprocess.run(self.client(), input=b"select 1;", capture_output=True, check=False).returncode:
            if self.process.poll() is not None:
                raise RuntimeError((self.folder / "log").read_text())
            time.sleep(0.2)

    def stop(self) -> None:
        """Stop the server."""
        if self.process:
            self.process.terminate()
            self.process.wait()


class Postgres(Database):
    """PostgreSQL with its default settings. Only Sekali's role is counted."""

    title, kind, reads = "PostgreSQL", "postgres", "pages"
    OWN = "pg_stat_statements where userid = 'bench'::regrole"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        programs = Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
        # PostgreSQL refuses to run as root.
        owner = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"] if os.getuid() == 0 else []
        install = [*owner, str(programs / "initdb"), "-Ddata", "-Atrust", "-Upostgres", "-EUTF8", "--no-sync"]
        subprocess.run(install, check=True, capture_output=True, cwd=folder)
        settings = ["shared_preload_libraries=pg_stat_statements", "listen_addresses=127.0.0.1", "max_wal_size=8GB"]
        self.name = "postgres"
        options = [f"-c{setting}" for setting in settings]
        self.start([*owner, str(programs / "postgres"), "-Ddata", f"-p{self.port}", f"-k{folder}", *options])
        self.sql("create role bench superuser login; create extension pg_stat_statements")

    def url(self, user: str = "bench", name: str = "") -> str:
        return f"postgres://{user}@127.0.0.1:{self.port}/{name or self.name}"

    def client(self, name: str = "") -> list[str]:
        return ["psql", self.url("postgres", name) + "?options=-csearch_path%3Dpublic,sekali", "-AtqvON_ERROR_STOP=1"]

    def columns(self, table: str) -> list[str]:
        return self.sql(f"select column_name from information_schema.columns where table_name = '{table}'").split()

    def copy_from(self, name: str, table: str, columns: str) -> None:
        read = [*self.client(name), f"-ccopy {table} ({columns}) to stdout"]
        with subprocess.Popen(read, stdout=subprocess.PIPE) as rows:
            subprocess.run([*self.client(), f"-ccopy {table} ({columns}) from stdin"], stdin=rows.stdout, check=True)

    def analyze(self) -> None:
        self.sql("vacuum analyze; checkpoint")

    def statistics(self, query: str) -> str:
        """Run a query in the database that has the extension."""
        return subprocess.check_output([*self.client("postgres"), f"-c{query}"], text=True).strip()

    def reset_counters(self) -> None:
        self.statistics("select pg_stat_statements_reset()")

    def counters(self) -> tuple[int, int]:
        sums = "coalesce(sum(calls), 0), coalesce(sum(shared_blks_hit + shared_blks_read), 0)"
        statements, pages = self.statistics(f"select {sums} from {self.OWN}").split("|")
        return int(statements), int(pages)

    def costliest(self) -> str:
        row = """format('%8s calls %6s ms %9s pages  %s', calls, round(total_exec_time),
            shared_blks_hit + shared_blks_read, left(regexp_replace(query, '\\s+', ' ', 'g'), 400))"""
        # A round trip costs about as much as 0.1 ms of a statement.
        return self.statistics(f"select {row} from {self.OWN} order by total_exec_time + calls * 0.1 desc limit 8")


class MariaDb(Database):
    """MariaDB with the sizes that the manual recommends. Its counters include the benchmark's own queries."""

    title, kind, reads = "MariaDB", "mariadb", "rows"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.counted = (0, 0)
        own = ["--no-defaults", f"--datadir={folder}/data", *(["--user=root"] if os.getuid() == 0 else [])]
        install, serve = self.commands(own)
        subprocess.run(install, check=True, capture_output=True)
        address = [f"--socket={folder}/socket", f"--port={self.port}", "--bind-address=127.0.0.1"]
        self.start([*serve, *address, "--innodb-buffer-pool-size=1G"])
        self.sql("create user sekali@'127.0.0.1' identified by 'fake'; grant all on *.* to sekali@'127.0.0.1'")

    def commands(self, own: list[str]) -> tuple[list[str], list[str]]:
        """Return the commands that install and run the server."""
        install = ["mariadb-install-db", *own, "--auth-root-authentication-method=normal", "--skip-test-db"]
        return install, [shutil.which("mariadbd") or "/usr/sbin/mariadbd", *own, "--innodb-log-file-size=1G"]

    def url(self) -> str:
        return f"mysql://sekali:fake@127.0.0.1:{self.port}/{self.name}"

    def client(self) -> list[str]:
        return ["mariadb", "--no-defaults", "--skip-ssl", "-NB", "-uroot", f"--socket={self.folder}/socket", self.name]

    def columns(self, table: str) -> list[str]:
        return [line.split()[0] for line in self.sql(f"show columns from {table}").splitlines()]

    def copy_from(self, name: str, table: str, columns: str) -> None:
        self.sql(f"insert into {table} ({columns}) select {columns} from {name}.{table}")

    def analyze(self) -> None:
        self.sql(f"analyze table {', '.join(self.sql('show tables').split())}")

    def totals(self) -> tuple[int, int]:
        """Return the statements and the rows read since the server started."""
        status = dict(line.partition("\t")[::2] for line in self.sql("show global status").splitlines())
        rows = sum(int(value) for name, value in status.items() if name.startswith("Handler_read_"))
        return int(status["Questions"]), rows

    def reset_counters(self) -> None:
        self.counted = self.totals()

    def counters(self) -> tuple[int, int]:
        statements, rows = self.totals()
        return statements - self.counted[0], rows - self.counted[1]


class MySql(MariaDb):
    """MySQL, with the same sizes."""

    title, kind = "MySQL", "mysql"

    def commands(self, own: list[str]) -> tuple[list[str], list[str]]:
        program = f"{os.environ.get('SEKALI_MYSQL_BIN', ROOT / 'target/mysql/bin')}/mysqld"
        program = program if Path(program).exists() else "mysqld"
        settings = ["--mysqlx=0", "--innodb-redo-log-capacity=1G", "--character-set-server=utf8mb4"]
        return [program, *own, "--initialize-insecure"], [program, *own, *settings]


class Sqlite(Database):
    """Files, whose statements are not counted. They cost no round trip."""

    title, kind = "SQLite", "sqlite"

    def url(self) -> str:
        return f"sqlite:{self.folder}/{self.name}.db"

    def client(self) -> list[str]:
        return ["sqlite3", "-bail", "-cmd", ".timeout 60000", f"{self.folder}/{self.name}.db"]

    def create(self, name: str) -> None:
        self.name = name

    def columns(self, table: str) -> list[str]:
        return self.sql(f"select name from pragma_table_info('{table}')").split()

    def copy_from(self, name: str, table: str, columns: str) -> None:
        other = f"attach '{self.folder}/{name}.db' as other"
        self.sql(f"{other}; insert into main.{table} ({columns}) select {columns} from other.{table}")

    def analyze(self) -> None:
        """Leave that to Sekali, as its users do."""


DATABASES = {database.kind: database for database in (Postgres, MariaDb, MySql, Sqlite)}
