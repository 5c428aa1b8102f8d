<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/**
 * The positions and locks in `sekali_positions`.
 *
 * @phpstan-import-type Order from Head
 */
final class Positions
{
    private const INSERT = 'insert into sekali_positions (id, token, entity, entity_order, time_order) '
        . 'values (?, ?, ?, ?, ?)';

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
