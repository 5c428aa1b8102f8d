<?php

declare(strict_types=1);

use Sekali\App\Handlers;
use Sekali\App\RefreshError;

/** @var Handlers $webhooks */
$webhooks = require __DIR__ . '/../sekali.php';
try {
    $webhooks->refresh('stripe', (string) filter_input(INPUT_GET, 'customer'), timeout: 2);
    echo 'refreshed';
} catch (RefreshError $error) {
    echo $error->getMessage();
}
