<?php

declare(strict_types=1);

namespace Sekali\App;

use Closure;
use PDO;
use PDOException;
use Throwable;

/** Runs handlers on a PDO, which they get after the event. */
final class PdoDatabase implements Database
{
    /** @param PDO|Closure(): PDO $connection A function connects only for a request that Sekali has signed. */
    public function __construct(private PDO|Closure $connection)
    {
    }

    public function pdo(): PDO
    {
        return $this->connection = $this->connection instanceof PDO ? $this->connection : ($this->connection)();
    }

    public function forHandlers(): PDO
    {
        return $this->pdo();
    }

    public function toResponse(mixed $value): mixed
    {
        return $value;
    }

    public function transaction(callable $work): mixed
    {
        $pdo = $this->pdo();
        $isNested = $pdo->inTransaction();
        $isNested ? $pdo->exec('savepoint sekali') : $pdo->beginTransaction();
        try {
            $value = $work();
            $isNested ? $pdo->exec('release savepoint sekali') : $pdo->commit();
            return $value;
        } catch (Throwable $error) {
            try {
                $isNested ? $pdo->exec('rollback to savepoint sekali') : $pdo->rollBack();
            } catch (PDOException) {
                // The transaction has already ended. That must not hide the cause.
                throw $error;
            }
            throw $error;
        }
    }
}
