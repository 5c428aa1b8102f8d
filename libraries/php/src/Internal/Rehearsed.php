<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Exception;
use Sekali\App\Outcome;

/** Rolls back a transaction whose work succeeded. A `Database` does that only for an exception. */
final class Rehearsed extends Exception
{
    public function __construct(public readonly Outcome $outcome)
    {
        parent::__construct('the request asks for a rollback');
    }
}
