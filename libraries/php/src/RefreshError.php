<?php

declare(strict_types=1);

namespace Sekali\App;

use RuntimeException;

/**
 * `refresh` has not brought the customer up to date.
 * Sekali does that later, after the customer's webhooks.
 */
final class RefreshError extends RuntimeException
{
}
