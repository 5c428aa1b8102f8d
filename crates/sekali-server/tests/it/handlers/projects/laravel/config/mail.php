<?php

declare(strict_types=1);

return [
    'default' => 'log',
    'mailers' => ['log' => ['transport' => 'log']],
    'from' => ['address' => 'shop@example.com', 'name' => 'Shop'],
];
