<?php

declare(strict_types=1);

return [
    // The Unix time, in seconds, from which purchases give credits.
    'start' => env('BILLING_START'),
];
