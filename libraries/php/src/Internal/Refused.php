<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** The request is not one that Sekali has just sent to these handlers. */
final class Refused extends \Exception
{
}
