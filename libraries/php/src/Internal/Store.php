<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;
use PDOException;
use PDOStatement;
use RuntimeException;
use Sekali\App\Database;
use Sekali\App\Reject;
use Throwable;

/**
 * The library's two tables, and all of its SQL.
 *
 * Every decision is made by a write, because a read on MySQL may see an old snapshot.
 *
 * @phpstan-import-type Order from Head
 */
final class Store
{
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
        return $driver !== 'mysql' ? ["$receipts text not null)", $index, $positions] : [
            "$receipts longtext not null, index sekali_receipts_age (created_at)) engine = InnoDB",
            "$positions engine = InnoDB",
        ];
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

    /** Inserts a receipt, and returns whether its key is new. A twin waits for the first transaction to end. */
    public function openReceipt(string $id, string $token, string $outcome): bool
    {
        $into = 'into sekali_receipts (id, token, created_at, outcome) values (?, ?, ?, ?)';
        $sql = $this->driver() === 'mysql' ? "insert ignore $into" : "insert $into on conflict do nothing";
        return $this->run($sql, [$id, $token, time(), $outcome])->rowCount() === 1;
    }

    /** Returns whether an earlier handler has stored the key. A mark tells the keys that the library adds. */
    public function wasForwarded(string $table, string $onceKey): bool
    {
        $mark = hash('sha256', "once\n$onceKey");
        if ($this->run("select 1 from $table where idempotency_key = ?", [$onceKey])->fetchAll() !== []) {
            return $this->readReceipt($mark) === null;
        }
        $this->run("insert into $table (idempotency_key) values (?)", [$onceKey]);
        $this->openReceipt($mark, '', '{}');
        return false;
    }

    /** Stores the outcome. Fails if the receipt is gone, because its transaction was rolled back. */
    public function closeReceipt(string $id, string $token, string $outcome): void
    {
        $problem = 'the transaction ended before the commit, so nothing is stored. '
            . 'A handler may have caught a database error without a savepoint';
        try {
            $sql = 'update sekali_receipts set outcome = ? where id = ? and token = ?';
            $count = $this->run($sql, [$outcome, $id, $token])->rowCount();
        } catch (PDOException $error) {
            throw new RuntimeException("$problem: {$error->getMessage()}", 0, $error);
        }
        if ($count !== 1) {
            // Only on MySQL is autocommit off. Elsewhere, every retry would store those writes again.
            throw $this->driver() === 'mysql' ? new RuntimeException($problem) : new Reject(
                'a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint'
            );
        }
    }

    public function readReceipt(string $id): ?string
    {
        $rows = $this->run('select outcome from sekali_receipts where id = ?', [$id])->fetchAll(PDO::FETCH_COLUMN);
        return $rows === [] ? null : (string) reset($rows);
    }

    /**
     * Moves a position to this event and locks it. Returns false if a newer event has it.
     *
     * @param Order $order
     */
    public function advance(string $id, string $token, array $order): bool
    {
        $insert = 'insert into sekali_positions (id, token, entity, entity_order, time_order) values (?, ?, ?, ?, ?)';
        $update = 'token = ?, entity = ?, entity_order = ?, time_order = ?';
        $asBytes = ['pgsql' => '%s collate "C"', 'mysql' => 'cast(%s as binary)'][$this->driver()] ?? '%s';
        $isNewer = sprintf(
            "case when sekali_positions.entity = ? then $asBytes <= ? else $asBytes < ? end",
            'sekali_positions.entity_order',
            'sekali_positions.time_order',
        );
        $place = [$order['entity'], $order['position'], $order['time']];
        if ($this->driver() !== 'mysql') {
            $sql = "$insert on conflict (id) do update set $update where $isNewer";
            return $this->run($sql, [$id, $token, ...$place, $token, ...$place, ...$place])->rowCount() === 1;
        }
        // MySQL's row count cannot tell an insert from a refused update. `insert ignore` would only share the lock.
        $this->run("$insert on duplicate key update id = id", [$id, '', '', '', '']);
        $sql = "update sekali_positions set $update where id = ? and $isNewer";
        return $this->run($sql, [$token, ...$place, $id, ...$place])->rowCount() === 1;
    }

    public function pruneSome(int $before): int
    {
        $old = "select id from sekali_receipts where created_at < $before limit 1000";
        return $this->run("delete from sekali_receipts where id in (select id from ($old) as oldest)", [])->rowCount();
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

    /**
     * A deadlock ends the transaction. If a handler catches it, its later statements must not commit by themselves.
     *
     * @template T
     * @param callable(): T $work
     * @return T
     */
    private function withoutAutocommit(callable $work): mixed
    {
        $pdo = $this->database->pdo();
        if (!self::$hasShutdownFunction) {
            // After `die` or a fatal error, the next user of a persistent connection would find autocommit off.
            register_shutdown_function(static fn (): bool => self::$changed === null || self::abandon(self::$changed));
            self::$hasShutdownFunction = true;
        }
        $pdo->exec('set @sekali_autocommit = @@autocommit, autocommit = 0');
        self::$changed = $pdo;
        try {
            $value = $this->database->transaction($work);
        } catch (Throwable $error) {
            self::abandon($this->database->pdo());
            throw $error;
        } finally {
            self::$changed = null;
        }
        $this->database->pdo()->exec(self::RESTORE_AUTOCOMMIT);
        return $value;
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

    /** @param list<string|int> $values */
    private function run(string $sql, array $values): PDOStatement
    {
        $statement = $this->database->pdo()->prepare($sql);
        if ($statement === false || !$statement->execute($values)) {
            throw new RuntimeException("could not run: $sql");
        }
        return $statement;
    }

    private function driver(): string
    {
        $driver = (string) $this->database->pdo()->getAttribute(PDO::ATTR_DRIVER_NAME);
        return in_array($driver, ['pgsql', 'mysql', 'sqlite'], true) ? $driver
            : throw new RuntimeException("$driver is not supported; use PostgreSQL, MySQL, MariaDB or SQLite");
    }
}
