<?php

declare(strict_types=1);

namespace Sekali\App;

use PDO;

/** An application's database layer. */
interface Database
{
    /** Returns the connection that its transactions use. */
    public function pdo(): PDO;

    /** Returns what handlers get after the event. */
    public function forHandlers(): object;

    /**
     * Converts a response of its framework that a handler returned.
     * Returns any other value as it is.
     */
    public function toResponse(mixed $value): mixed;

    /**
     * Runs work in a transaction, or in a savepoint if one is open.
     * Commits if it returns, and rolls back otherwise.
     *
     * @template T
     * @param callable(): T $work
     * @return T
     */
    public function transaction(callable $work): mixed;
}
