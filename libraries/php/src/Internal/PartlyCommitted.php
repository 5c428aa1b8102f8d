<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use RuntimeException;

/** A receipt is stored without an outcome. */
final class PartlyCommitted extends RuntimeException
{
    public function __construct(string $receipt)
    {
        parent::__construct(
            'an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. '
            . "Undo that part, then delete the row $receipt from sekali_receipts"
        );
    }
}
