<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;
use PDOException;
use PDOStatement;
use ReflectionClass;
use RuntimeException;
use Sekali\App\Database;
use Sekali\App\PdoDatabase;
use Throwable;

/**
 * The library's two tables, and transactions on them.
 * `Receipts`, `Calls` and `Positions` have the SQL of their rows.
 *
 * Every decision is made by a write, because a read on MySQL may see an old snapshot.
 */
final class Store
{
    /** A platform such as Supabase grants each new table to the roles of its public API. */
    private const REVOKE_PUBLIC = <<<'SQL'
        do $$ declare command text; begin for command in
            select distinct 'revoke all on ' || table_name || ' from ' || grantee
            from information_schema.table_privileges
            where table_schema = current_schema() and table_name in ('sekali_receipts', 'sekali_positions')
                and grantee in ('PUBLIC', 'anon', 'authenticated')
        loop execute command; end loop; end $$
        SQL;

    public const RESTORE_AUTOCOMMIT = 'set autocommit = coalesce(@sekali_autocommit, 1)';

    private static bool $hasShutdownFunction = false;
    /** The connection whose autocommit is off just now. */
    private static ?PDO $changed = null;

    /** Only a test may run inside another transaction. */
    public function __construct(public readonly Database $database, private readonly bool $isTest)
    {
    }

    /**
     * @param string $driver as PDO names it
     * @return list<string>
     */
    public static function schema(string $driver): array
    {
        $key = 'id varchar(64) primary key, token varchar(32) not null';
        $receipts = "create table if not exists sekali_receipts ($key, created_at bigint not null, outcome";
        $positions = "create table if not exists sekali_positions ($key, entity varchar(64) not null, "
            . 'entity_order text not null, time_order text not null)';
        $index = 'create index if not exists sekali_receipts_age on sekali_receipts (created_at)';
        return match ($driver) {
            'mysql' => [
                "$receipts longtext not null, index sekali_receipts_age (created_at)) engine = InnoDB",
                "$positions engine = InnoDB",
            ],
            'pgsql' => ["$receipts text not null)", $index, $positions, self::REVOKE_PUBLIC],
            default => ["$receipts text not null)", $index, $positions],
        };
    }

    public function migrate(): void
    {
        foreach (self::schema($this->driver()) as $statement) {
            $this->run($statement, []);
        }
    }

    /**
     * @template T
     * @param callable(): T $work
     * @return T
     */
    public function transaction(callable $work): mixed
    {
        $pdo = $this->database->pdo();
        if ($pdo->inTransaction()) {
            return $this->isTest ? $this->database->transaction($work) : throw new RuntimeException(
                "a transaction is already open, so the handlers' work would not be committed when Sekali is told so"
            );
        }
        $errorMode = (int) $pdo->getAttribute(PDO::ATTR_ERRMODE);
        $pdo->setAttribute(PDO::ATTR_ERRMODE, PDO::ERRMODE_EXCEPTION);
        try {
            return $this->driver() === 'mysql' ? $this->withoutAutocommit($work) : $this->database->transaction($work);
        } finally {
            $pdo->setAttribute(PDO::ATTR_ERRMODE, $errorMode);
        }
    }

    /**
     * Inserts a row into `sekali_receipts` unless its id exists, and returns whether it did.
     *
     * @param string $row the SQL of its id, token, time and outcome
     * @param list<string|int> $values
     */
    public function insertReceipt(string $row, array $values): bool
    {
        $into = "into sekali_receipts (id, token, created_at, outcome) $row";
        $sql = $this->driver() === 'mysql' ? "insert ignore $into" : "insert $into on conflict do nothing";
        return $this->run($sql, $values)->rowCount() === 1;
    }

    /** @param list<string|int> $values */
    public function run(string $sql, array $values): PDOStatement
    {
        $statement = $this->database->pdo()->prepare($sql, $this->statementOptions());
        if ($statement === false || !$statement->execute($values)) {
            throw new RuntimeException("could not run: $sql");
        }
        return $statement;
    }

    public function driver(): string
    {
        $driver = (string) $this->database->pdo()->getAttribute(PDO::ATTR_DRIVER_NAME);
        return in_array($driver, ['pgsql', 'mysql', 'sqlite'], true) ? $driver
            : throw new RuntimeException("$driver is not supported; use PostgreSQL, MySQL, MariaDB or SQLite");
    }

    /** Returns whether the database asks for the transaction to be run again. */
    public static function isConflict(?Throwable $error): bool
    {
        /** @var array{string, int} $info */
        $info = ($error instanceof PDOException ? $error->errorInfo ?? [] : []) + ['', 0];
        [$state, $code] = $info;
        $isBusy = $state === 'HY000' && in_array($code, [5, 1020], true);
        return $isBusy || in_array($state, ['40001', '40P01'], true)
            || $error !== null && self::isConflict($error->getPrevious());
    }

    /** Returns whether a statement failed only because another transaction holds a row. */
    public static function isContention(PDOException $error): bool
    {
        /** @var array{string, int} $info */
        $info = ($error->errorInfo ?? []) + ['', 0];
        return in_array($info[0], ['55P03', '57014'], true) || $info[1] === 1205 || self::isConflict($error);
    }

    /**
     * On PostgreSQL, PDO would take three round trips to prepare, run and drop a statement.
     * This makes it one. The values are still sent apart from the SQL.
     *
     * @return array<int, bool>
     */
    private function statementOptions(): array
    {
        if ($this->database->pdo()->getAttribute(PDO::ATTR_DRIVER_NAME) !== 'pgsql') {
            return [];
        }
        // PHP 8.4 has moved the constant, and 8.5 deprecates its former name.
        $name = PHP_VERSION_ID >= 80400 ? 'Pdo\Pgsql::ATTR_DISABLE_PREPARES' : 'PDO::PGSQL_ATTR_DISABLE_PREPARES';
        return [(int) constant($name) => true];
    }

    /**
     * A deadlock ends the transaction.
     * If a handler catches it, its later statements must not commit by themselves.
     *
     * @template T
     * @param callable(): T $work
     * @return T
     */
    private function withoutAutocommit(callable $work): mixed
    {
        $pdo = $this->database->pdo();
        if (!self::$hasShutdownFunction) {
            // After `die` or a fatal error, the next user of a persistent connection would find
            // autocommit off.
            register_shutdown_function(static fn (): bool => self::$changed === null || self::abandon(self::$changed));
            self::$hasShutdownFunction = true;
        }
        $pdo->exec('set @sekali_autocommit = @@autocommit, autocommit = 0');
        self::$changed = $pdo;
        try {
            $value = $this->isPlainPdo() ? self::commitAfter($pdo, $work) : $this->database->transaction($work);
        } catch (Throwable $error) {
            self::abandon($this->database->pdo());
            throw $error;
        } finally {
            self::$changed = null;
        }
        $this->database->pdo()->exec(self::RESTORE_AUTOCOMMIT);
        return $value;
    }

    /**
     * Runs work and commits it. Autocommit must be off, so that the first statement begins the
     * transaction.
     *
     * @template T
     * @param callable(): T $work
     * @return T
     */
    private static function commitAfter(PDO $pdo, callable $work): mixed
    {
        $value = $work();
        // A handler may have changed the error mode, and a failed commit must throw.
        $pdo->setAttribute(PDO::ATTR_ERRMODE, PDO::ERRMODE_EXCEPTION);
        $pdo->exec('commit');
        return $value;
    }

    /**
     * Returns whether `beginTransaction` can be left out.
     * A framework or a subclass of PDO may count its calls.
     */
    private function isPlainPdo(): bool
    {
        return $this->database instanceof PdoDatabase && (new ReflectionClass($this->database->pdo()))->isInternal();
    }

    /** Returns false if the connection is lost, which must not hide the cause. */
    private static function abandon(PDO $pdo): bool
    {
        try {
            // Restoring commits, so it comes after the rollback.
            return $pdo->exec('rollback') !== false && $pdo->exec(self::RESTORE_AUTOCOMMIT) !== false;
        } catch (PDOException) {
            return false;
        }
    }
}
