<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** What a command of Sekali asks for in place of a delivery. */
enum Action: string
{
    /** Report the receipt and the pending calls, and write nothing. */
    case Inspect = 'inspect';
    /** Run one handler that the receipt lacks. */
    case Only = 'only';
    /** Run the handlers, and roll back. */
    case Rollback = 'rollback';
}
