<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDO;

/**
 * The calls of tasks in `sekali_receipts`.
 * The ids of an event's calls share a prefix, and end in 23 digits.
 *
 * @phpstan-type Stored array{task: string, arguments: list<mixed>, number: int, source: string, event: string}
 * @phpstan-type Call array{
 *     id: string, created_at: int, task: string, arguments: list<mixed>, number: int, source: string, event: string
 * }
 */
final class Calls
{
    public const PENDING = 'pending';
    private const DIGITS = 23;

    public function __construct(private readonly Store $store)
    {
    }

    /** Returns the id of a call, given how often the handler has called this task before. */
    public static function makeId(Head $head, string $handler, string $task, int $earlier): string
    {
        $digest = substr(hash('sha256', "$handler\n$task\n$earlier"), 0, self::DIGITS);
        return self::prefix($head) . strtr($digest, 'abcdef', '012345');
    }

    /**
     * Inserts a call, unless it exists. If a handler has rolled back, the receipt has lost the
     * token, and nothing is inserted: the row would commit by itself.
     */
    public function add(string $id, string $json, string $receipt, string $token): void
    {
        $row = sprintf('select ?, ?, %d, ? from sekali_receipts where id = ? and token = ?', time());
        $this->store->insertReceipt($row, [$id, self::PENDING, $json, $receipt, $token]);
    }

    /** @return list<Call> in the order in which the handlers made them */
    public function pendingOf(Head $head): array
    {
        $bound = static fn (string $digit): string => self::prefix($head) . str_repeat($digit, self::DIGITS);
        $calls = $this->read('and id between ? and ?', [$bound('0'), $bound('9')]);
        usort($calls, static fn (array $one, array $other): int => $one['number'] <=> $other['number']);
        return $calls;
    }

    /** @return list<Call> the oldest first */
    public function allPending(): array
    {
        return $this->read('order by created_at, id', []);
    }

    /**
     * Deletes a call's arguments, and returns whether it was pending.
     * The row stays, so that no resend repeats it.
     */
    public function finish(string $id): bool
    {
        $sql = "update sekali_receipts set token = '', outcome = '{}' where id = ? and token = ?";
        return $this->store->transaction(fn (): int => $this->store->run($sql, [$id, self::PENDING])->rowCount()) === 1;
    }

    /** A resend for `latest` shares the calls of the first run. A forced replay has its own. */
    private static function prefix(Head $head): string
    {
        $shared = $head->fields['latest_only'] ? $head->fields['first_key'] : null;
        return substr($shared ?? $head->fields['key'], 0, 40) . 't';
    }

    /**
     * @param list<string> $values
     * @return list<Call>
     */
    private function read(string $rest, array $values): array
    {
        $sql = "select id, created_at, outcome from sekali_receipts where token = ? $rest";
        $select = fn (): array => $this->store->run($sql, [self::PENDING, ...$values])->fetchAll(PDO::FETCH_NUM);
        /** @var list<array{string, int|string, string}> $rows */
        $rows = $this->store->transaction($select);
        $calls = [];
        foreach ($rows as [$id, $createdAt, $json]) {
            /** @var Stored $stored */
            $stored = json_decode($json, true, 512, JSON_THROW_ON_ERROR);
            $calls[] = ['id' => $id, 'created_at' => (int) $createdAt] + $stored;
        }
        return $calls;
    }
}
