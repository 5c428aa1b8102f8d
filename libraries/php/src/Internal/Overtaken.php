<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Exception;

/**
 * Ends the transaction, because another event has committed under a handler's lock since its
 * `prepare` began.
 */
final class Overtaken extends Exception
{
    public function __construct(public readonly string $handler)
    {
        parent::__construct("another event has committed while prepare of $handler ran");
    }
}
