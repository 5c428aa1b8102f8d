<?php

declare(strict_types=1);

namespace App;

use PDO;
use PDOStatement;

/** If your application has a PDO, return that one. Only its queries are in an event's transaction. */
function database(): PDO
{
    /** @var ?PDO $pdo */
    static $pdo = null;
    return $pdo ??= new PDO((string) getenv('DATABASE_DSN'));
}

function query(string $sql, string|int|null ...$values): PDOStatement
{
    /** @var PDOStatement $statement PDO throws if it fails. */
    $statement = database()->prepare($sql);
    $statement->execute($values);
    return $statement;
}
