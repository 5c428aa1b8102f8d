<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;

/**
 * The positions and locks in `sekali_positions`.
 *
 * @phpstan-import-type Order from Head
 */
final class Positions
{
    private const INTO = 'into sekali_positions (id, token, entity, entity_order, time_order) values (?, ?, ?, ?, ?)';
    private const INSERT = 'insert ' . self::INTO;

    public function __construct(private readonly Store $store)
    {
    }

    /**
     * Takes a lock until the transaction ends.
     * It changes the row, so that a waiter with an older snapshot fails.
     */
    public function lock(string $id, string $token): void
    {
        $update = $this->store->driver() === 'mysql' ? 'on duplicate key update' : 'on conflict (id) do update set';
        $this->store->run(self::INSERT . " $update token = ?", [$id, $token, '', '', '', $token]);
    }

    /**
     * Returns the token that each lock's last holder has committed.
     * A lock that has had no holder is left out.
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
     * Takes a lock, and returns true, unless another event has committed under it since its token
     * was `$seen`.
     */
    public function lockIfUnchanged(string $id, string $token, ?string $seen): bool
    {
        if ($seen !== null) {
            $sql = 'update sekali_positions set token = ? where id = ? and token = ?';
            return $this->store->run($sql, [$token, $id, $seen])->rowCount() === 1;
        }

        // With `on duplicate key update` and MYSQL_ATTR_FOUND_ROWS, an existing row would count
        // too.
        $isMysql = $this->store->driver() === 'mysql';
        $sql = $isMysql ? 'insert ignore ' . self::INTO : self::INSERT . ' on conflict do nothing';
        return $this->store->run($sql, [$id, $token, '', '', ''])->rowCount() === 1;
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
