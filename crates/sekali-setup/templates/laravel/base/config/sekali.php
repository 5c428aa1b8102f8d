<?php

declare(strict_types=1);

// The other settings keep the package's defaults.
return [
    'strict' => true,
];
