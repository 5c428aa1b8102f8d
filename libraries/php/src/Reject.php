<?php

declare(strict_types=1);

namespace Sekali\App;

/** Rolls back, and makes the event a dead letter. */
final class Reject extends \Exception
{
}
