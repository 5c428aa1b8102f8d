<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** What Sekali asks for in place of an ordinary delivery. */
enum Action: string
{
    /** Report the receipt and the pending calls, and write nothing. */
    case Inspect = 'inspect';
    /** Run one handler that the receipt lacks. */
    case Only = 'only';
    /** Run the handlers, and roll back. */
    case Rollback = 'rollback';
    /** Run the `latest` handlers, and drop their calls. */
    case Import = 'import';
    /** Run the `latest` handlers and their calls, and name the other handlers. */
    case Latest = 'latest';
}
