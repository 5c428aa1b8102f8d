<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;
use PDOException;
use PDOStatement;
use RuntimeException;
use Sekali\App\Database;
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

    /**
     * Inserts a row, and returns whether its key is new. A twin waits for the first transaction to end.
     *
     * @param array<string, string|int> $row
     */
    public function insertNew(string $table, array $row): bool
    {
        $into = "into $table (" . implode(', ', array_keys($row)) . ') values (?' . str_repeat(', ?', count($row) - 1);
        $sql = $this->driver() === 'mysql' ? "insert ignore $into)" : "insert $into) on conflict do nothing";
        return $this->run($sql, array_values($row))->rowCount() === 1;
    }

    public function openReceipt(string $id, string $token, string $outcome): bool
    {
        $row = ['id' => $id, 'token' => $token, 'created_at' => time(), 'outcome' => $outcome];
        return $this->insertNew('sekali_receipts', $row);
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
            throw new RuntimeException("$problem: its receipt is gone");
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
        $this->database->pdo()->exec('set @sekali_autocommit = @@autocommit, autocommit = 0');
        $restore = 'set autocommit = coalesce(@sekali_autocommit, 1)';
        try {
            $value = $this->database->transaction($work);
        } catch (Throwable $error) {
            try {
                // Restoring commits, so it comes after the rollback.
                $this->database->pdo()->exec('rollback');
                $this->database->pdo()->exec($restore);
            } catch (PDOException) {
                // The connection is lost. That must not hide the cause.
                throw $error;
            }
            throw $error;
        }
        $this->database->pdo()->exec($restore);
        return $value;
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
