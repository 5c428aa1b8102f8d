<?php

declare(strict_types=1);

return [
    // The secret of Sekali's destination, or a list while it is being rotated.
    'secret' => env('SEKALI_APP_SECRET'),
    // The address of Sekali's public listener, which only `refresh` needs.
    'url' => env('SEKALI_URL'),
    'path' => 'sekali',
    // The connection of the event's transaction. Null is the default one. A handler's write to any
    // other is refused, because a retry would repeat it.
    'connection' => null,
    // If set, requests for any other destination are refused.
    'destination' => null,
    // A table in whose column `idempotency_key` an earlier handler stored the keys of a forward.
    'once_table' => null,
];
