<?php

declare(strict_types=1);

namespace Sekali\App;

/** Rolls back. Sekali sends the event again soon, without using up an attempt. */
final class Wait extends \Exception
{
}
