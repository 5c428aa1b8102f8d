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

    /** Takes a lock until the transaction ends. It changes the row, so that a waiter with an older snapshot fails. */
    public function lock(string $id, string $token): void
    {
        $update = $this->store->driver() === 'mysql' ? 'on duplicate key update' : 'on conflict (id) do update set';
        $this->store->run(self::INSERT . " $update token = ?", [$id, $token, '', '', '', $token]);
    }

    /**
     * Returns the token that each lock's last holder has committed. A lock that has had no holder is left out.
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

    /** Takes a lock, and returns true, unless another event has committed under it since its token was `$seen`. */
    public function lockIfUnchanged(string $id, string $token, ?string $seen): bool
    {
        if ($seen !== null) {
            $sql = 'update sekali_positions set token = ? where id = ? and token = ?';
            return $this->store->run($sql, [$token, $id, $seen])->rowCount() === 1;
        }

        // With `on duplicate key update` and MYSQL_ATTR_FOUND_ROWS, an existing row would count too.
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
        $driver = $this->store->driver();
        $update = 'token = ?, entity = ?, entity_order = ?, time_order = ?';
        $asBytes = ['pgsql' => '%s collate "C"', 'mysql' => 'cast(%s as binary)'][$driver] ?? '%s';
        $isNewer = sprintf(
            "case when sekali_positions.entity = ? then $asBytes <= ? else $asBytes < ? end",
            'sekali_positions.entity_order',
            'sekali_positions.time_order',
        );
        $place = [$order['entity'], $order['position'], $order['time']];
        if ($driver !== 'mysql') {
            $sql = self::INSERT . " on conflict (id) do update set $update where $isNewer";
            return $this->store->run($sql, [$id, $token, ...$place, $token, ...$place, ...$place])->rowCount() === 1;
        }
        // MySQL's row count cannot tell an insert from a refused update. `insert ignore` would only share the lock.
        $this->store->run(self::INSERT . ' on duplicate key update id = id', [$id, '', '', '', '']);
        $sql = "update sekali_positions set $update where id = ? and $isNewer";
        return $this->store->run($sql, [$token, ...$place, $id, ...$place])->rowCount() === 1;
    }
}
