<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;
use PDOException;
use RuntimeException;
use Sekali\App\Outcome;
use Sekali\App\Reject;

/** The receipts and marks in `sekali_receipts`. A mark is a receipt that names no handler. */
final class Receipts
{
    public function __construct(private readonly Store $store)
    {
    }

    /**
     * Inserts a receipt, and returns whether its key is new.
     * A twin waits for the first transaction to end.
     */
    public function open(string $id, string $token): bool
    {
        return $this->store->insertReceipt("values (?, ?, ?, '')", [$id, $token, time()]);
    }

    public function mark(string $id): void
    {
        $this->store->insertReceipt("values (?, '', ?, '{}')", [$id, time()]);
    }

    /** Locks a receipt with a new token, and then reads it. */
    public function claim(string $id, string $token): ?Outcome
    {
        $this->store->run('update sekali_receipts set token = ? where id = ?', [$token, $id]);
        return $this->read($id);
    }

    /**
     * Stores the outcome. Fails if the receipt has lost the token, because its transaction was
     * rolled back.
     */
    public function close(string $id, string $token, Outcome $outcome): void
    {
        $problem = 'the transaction ended before the commit, so nothing is stored. '
            . 'A handler may have caught a database error without a savepoint';
        try {
            $sql = 'update sekali_receipts set outcome = ? where id = ? and token = ?';
            $count = $this->store->run($sql, [self::write($outcome), $id, $token])->rowCount();
        } catch (PDOException $error) {
            throw new RuntimeException("$problem: {$error->getMessage()}", 0, $error);
        }
        if ($count !== 1) {
            // Only on MySQL is autocommit off.
            // Elsewhere, every retry would store those writes again.
            throw $this->store->driver() === 'mysql' ? new RuntimeException($problem) : new Reject(
                'a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint'
            );
        }
    }

    /** Adds the handlers of a later run to a claimed receipt, unless it names none. */
    public function extend(string $id, string $token, Outcome $stored, Outcome $later): void
    {
        $known = [...$stored->ran, ...$stored->late];
        $both = clone $stored;
        $both->ran = [...$stored->ran, ...array_values(array_diff($later->ran, $known))];
        $both->late = [...$stored->late, ...array_values(array_diff($later->late, $known))];
        // MySQL does not count a row that stays the same, which `close` would take for a lost
        // token.
        if ($known !== [] && self::write($both) !== self::write($stored)) {
            $this->close($id, $token, $both);
        }
    }

    public function exists(string $id): bool
    {
        return $this->store->run('select 1 from sekali_receipts where id = ?', [$id])->fetchAll() !== [];
    }

    public function read(string $id): ?Outcome
    {
        $sql = 'select outcome from sekali_receipts where id = ?';
        $rows = $this->store->run($sql, [$id])->fetchAll(PDO::FETCH_COLUMN);
        if ($rows === []) {
            return null;
        }
        $text = (string) reset($rows);
        if ($text === '') {
            throw new PartlyCommitted($id);
        }
        /**
         * @var array{
         *     ran?: list<string>, late?: list<string>,
         *     response?: ?array{status: int, content_type: string, body: string}
         * } $stored
         */
        $stored = json_decode($text, true, 512, JSON_THROW_ON_ERROR);
        $outcome = new Outcome();
        [$outcome->ran, $outcome->late] = [$stored['ran'] ?? [], $stored['late'] ?? []];
        $outcome->response = $stored['response'] ?? null;
        $outcome->duplicate = true;
        return $outcome;
    }

    /**
     * Returns whether an earlier handler has stored the key.
     * A mark tells the keys that the library adds.
     */
    public function wasForwarded(string $table, string $onceKey): bool
    {
        $mark = hash('sha256', "once\n$onceKey");
        if ($this->store->run("select 1 from $table where idempotency_key = ?", [$onceKey])->fetchAll() !== []) {
            return !$this->exists($mark);
        }
        $this->store->run("insert into $table (idempotency_key) values (?)", [$onceKey]);
        $this->mark($mark);
        return false;
    }

    /** Deletes some old rows, but no pending call, and returns how many. */
    public function pruneSome(int $before): int
    {
        $old = "select id from sekali_receipts where created_at < $before and token <> ? limit 1000";
        $sql = "delete from sekali_receipts where id in (select id from ($old) as oldest)";
        return $this->store->run($sql, [Calls::PENDING])->rowCount();
    }

    /** Every library reads a receipt, so it gets no further field. */
    private static function write(Outcome $outcome): string
    {
        $stored = ['ran' => $outcome->ran, 'late' => $outcome->late, 'response' => $outcome->response];
        return json_encode($stored, JSON_THROW_ON_ERROR);
    }
}
