<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Database\Connection;
use Illuminate\Database\DatabaseManager;
use Illuminate\Database\DatabaseTransactionsManager;
use Illuminate\Database\Eloquent\Model;
use PDO;
use PDOException;
use RuntimeException;
use Sekali\App\Database;
use Sekali\App\Internal\Store;
use Sekali\App\Internal\Watched;
use Sekali\App\Response;
use Symfony\Component\HttpFoundation\Response as HttpResponse;
use Throwable;
use WeakMap;

/**
 * Runs handlers in the transaction of a Laravel connection, which Eloquent and `afterCommit` jobs
 * follow.
 */
final class LaravelDatabase implements Database, Watched
{
    /** @var ?WeakMap<Connection, int> The level of each connection's transaction while handlers run, or else 0. */
    private static ?WeakMap $levels = null;
    private bool $isConnected = false;

    /** @param ?DatabaseManager $databases has the other connections; by default it is Eloquent's */
    public function __construct(
        private readonly Connection $connection,
        private readonly ?DatabaseTransactionsManager $callbacks = null,
        private readonly ?DatabaseManager $databases = null,
    ) {
    }

    public function pdo(): PDO
    {
        // Laravel replaces a lost connection only for a statement of its own.
        $this->isConnected = $this->isConnected || $this->connection->selectOne('select 1', [], false) !== null;
        return $this->connection->getPdo();
    }

    public function forHandlers(): Connection
    {
        return $this->connection;
    }

    public function toResponse(mixed $value): mixed
    {
        if (!$value instanceof HttpResponse) {
            return $value;
        }
        $type = $value->headers->get('Content-Type') ?? 'text/html; charset=utf-8';
        return new Response($value->getStatusCode(), (string) $value->getContent(), $type);
    }

    public function transaction(callable $work): mixed
    {
        $level = $this->connection->transactionLevel();
        $this->connection->beginTransaction();
        try {
            $value = $this->within($level + 1, $work);
            $this->connection->commit();
            return $value;
        } catch (Throwable $error) {
            $this->rollBack($level);
            throw $error;
        }
    }

    /** @internal */
    public function watch(): void
    {
        Hooks::install($this->connection, $this->manager());
    }

    /** @internal */
    public function checkHooks(): void
    {
        Hooks::check($this->connection, $this->manager());
    }

    /** @internal */
    public function isOwn(object $connection): bool
    {
        return $connection === $this->connection
            || $connection instanceof Connection && $connection->getRawPdo() === $this->connection->getRawPdo();
    }

    private function manager(): ?DatabaseManager
    {
        $manager = $this->databases ?? Model::getConnectionResolver();
        return $manager instanceof DatabaseManager ? $manager : null;
    }

    private function rollBack(int $level): void
    {
        try {
            $this->connection->rollBack($level);
        } catch (PDOException) {
            // The transaction has already ended, but Laravel would count it as open, and run its
            // callbacks later.
            $this->connection->disconnect();
            $this->isConnected = false;
            $this->callbacks?->rollback((string) $this->connection->getName(), $level);
        }
    }

    /**
     * @template T
     * @param callable(): T $work
     * @return T
     */
    private function within(int $level, callable $work): mixed
    {
        $levels = self::$levels ??= new WeakMap();
        if (!isset($levels[$this->connection])) {
            $this->connection->beforeExecuting($this->refuseOutside(...));
        }
        $levels[$this->connection] = $level;
        if ($level === 1 && $this->pdo()->getAttribute(PDO::ATTR_DRIVER_NAME) === 'mysql') {
            // The handlers' callbacks come after this one, and expect autocommit.
            $this->connection->afterCommit(fn (): mixed => $this->pdo()->exec(Store::RESTORE_AUTOCOMMIT));
        }
        try {
            $value = $work();
            // Laravel would only release a savepoint, and report a commit.
            return $this->connection->transactionLevel() === $level ? $value
                : throw new RuntimeException('a handler left a transaction open, or ended one that it had not begun');
        } finally {
            $levels[$this->connection] = 0;
        }
    }

    /** After a rollback or a lost connection, a handler's statement would commit by itself. */
    private function refuseOutside(string $sql): void
    {
        if ($this->connection->transactionLevel() < (self::$levels[$this->connection] ?? 0)) {
            throw new RuntimeException("the event's transaction has ended, so this is not run: $sql");
        }
    }
}
