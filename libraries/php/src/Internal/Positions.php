<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;
use PDOException;

/**
 * The positions and locks in `sekali_positions`.
 *
 * @phpstan-import-type Order from Head
 */
final class Positions
{
    private const INSERT = 'insert into sekali_positions (id, token, entity, entity_order, time_order)'
        . ' values (?, ?, ?, ?, ?)';

    public function __construct(private readonly Store $store)
    {
    }

    /**
     * Takes a lock until the transaction ends.
     * It changes the row, so that a waiter with an older snapshot fails.
     */
    public function lock(string $id, string $token): void
    {
        $this->store->run($this->insertOrUpdate() . ' token = ?', [$id, $token, '', '', '', $token]);
    }

    /** Takes the lock of the handlers without `lock`, which makes no `prepare` run again. */
    public function lockByDefault(string $id): void
    {
        // SQLite has one writer, and the receipt is written before any handler reads.
        if ($this->store->driver() !== 'sqlite') {
            $this->lockKeepingToken($id);
        }
    }

    /**
     * Returns each lock's last committed token. A lock without a row is left out.
     *
     * @param list<string> $ids
     * @return array<string, string>
     */
    public function readLocks(array $ids): array
    {
        $tokens = [];
        foreach ($ids as $id) {
            $sql = 'select token from sekali_positions where id = ?';
            /** @var list<string> $rows */
            $rows = $this->store->run($sql, [$id])->fetchAll(PDO::FETCH_COLUMN);
            if ($rows !== []) {
                $tokens[$id] = $rows[0];
            }
        }
        return $tokens;
    }

    /**
     * Takes a lock, and returns true, unless another event has changed its token since that was
     * `$seen`. A missing row counts as an empty token.
     */
    public function lockIfUnchanged(string $id, string $token, string $seen): bool
    {
        if ($seen === '') {
            $this->lockKeepingToken($id);
        }
        $sql = 'update sekali_positions set token = ? where id = ? and token = ?';
        return $this->store->run($sql, [$token, $id, $seen])->rowCount() === 1;
    }

    /**
     * Deletes the locks whose token is empty, in short transactions. Such a row means the same as
     * none.
     *
     * It reads the ids first, because on MySQL a `delete` locks every row that it scans.
     */
    public function pruneLocks(string $afterId = ''): void
    {
        $empty = "from sekali_positions where token = '' and entity = ''";
        $next = "select id $empty and id > ? order by id limit 500";
        /** @var list<string> $ids */
        $ids = $this->store->transaction(
            fn (): array => $this->store->run($next, [$afterId])->fetchAll(PDO::FETCH_COLUMN),
        );
        if ($ids === []) {
            return;
        }

        $marks = implode(', ', array_fill(0, count($ids), '?'));
        try {
            $this->store->transaction(fn (): object => $this->store->run("delete $empty and id in ($marks)", $ids));
        } catch (PDOException $error) {
            // Locks that are in use are left to the next run.
            if (!Store::isContention($error)) {
                throw $error;
            }
        }
        $this->pruneLocks(array_pop($ids));
    }

    /**
     * Moves a position to this event and locks it. Returns false if a newer event has it.
     *
     * @param Order $order
     */
    public function advance(string $id, string $token, array $order): bool
    {
        $place = [$order['entity'], $order['position'], $order['time']];
        if ($this->store->driver() === 'mysql') {
            return $this->advanceOnMysql($id, $token, $place);
        }

        $asBytes = $this->store->driver() === 'pgsql' ? 'collate "C"' : '';
        $sql = self::INSERT . ' on conflict (id) do update set token = ?, entity = ?, entity_order = ?, time_order = ?'
            . " where case when sekali_positions.entity = ? then sekali_positions.entity_order $asBytes <= ?"
            . " else sekali_positions.time_order $asBytes < ? end";
        return $this->store->run($sql, [$id, $token, ...$place, $token, ...$place, ...$place])->rowCount() === 1;
    }

    /** Takes a lock without changing its token. A new row gets an empty one. */
    private function lockKeepingToken(string $id): void
    {
        $this->store->run($this->insertOrUpdate() . ' token = sekali_positions.token', [$id, '', '', '', '']);
    }

    private function insertOrUpdate(): string
    {
        $update = $this->store->driver() === 'mysql' ? 'on duplicate key update' : 'on conflict (id) do update set';
        return self::INSERT . " $update";
    }

    /**
     * MySQL counts 1 for an insert and 2 for an update. With MYSQL_ATTR_FOUND_ROWS, it also counts
     * 1 for a refused update. So the statement has the row twice, with different tokens. A new
     * position then counts 3, a moved one 4, and a late event at most 2.
     *
     * @param array{string, string, string} $place the entity, the position and the time
     */
    private function advanceOnMysql(string $id, string $token, array $place): bool
    {
        // Each assignment sees the earlier ones. In this order, the condition has the same result
        // for all four. The place is passed as parameters, since MariaDB changes `values(column)`
        // when it assigns a `text`.
        $isNewer = 'case when entity = ? then cast(entity_order as binary) <= ?'
            . ' else cast(time_order as binary) < ? end';
        $sql = self::INSERT . ', (?, ?, ?, ?, ?) on duplicate key update'
            . " entity_order = if($isNewer, ?, entity_order), entity = if($isNewer, ?, entity),"
            . " time_order = if($isNewer, ?, time_order), token = if($isNewer, values(token), token)";

        [$entity, $position, $time] = $place;
        $rows = [$id, '', ...$place, $id, $token, ...$place];
        $moves = [...$place, $position, ...$place, $entity, ...$place, $time, ...$place];
        return $this->store->run($sql, [...$rows, ...$moves])->rowCount() > 2;
    }
}
