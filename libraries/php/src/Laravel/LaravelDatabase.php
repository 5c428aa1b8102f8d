<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Database\Connection;
use PDO;
use RuntimeException;
use Sekali\App\Database;
use Sekali\App\Response;
use Symfony\Component\HttpFoundation\Response as HttpResponse;
use Throwable;

/** Runs handlers in the transaction of a Laravel connection, which Eloquent and `afterCommit` jobs follow. */
final class LaravelDatabase implements Database
{
    public function __construct(private readonly Connection $connection)
    {
    }

    public function pdo(): PDO
    {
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
        return $this->connection->transaction(function () use ($work, $level): mixed {
            try {
                $value = $work();
            } catch (Throwable $error) {
                $this->connection->rollBack($level + 1);
                throw $error;
            }
            if ($this->connection->transactionLevel() === $level + 1) {
                return $value;
            }
            // Laravel would only release a savepoint, and report a commit.
            $this->connection->rollBack($level + 1);
            throw new RuntimeException('a handler left a transaction open, or ended one that it had not begun');
        });
    }
}
