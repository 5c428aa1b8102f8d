<?php

// Returns the page after Checkout, for app.php and laravel.php.

declare(strict_types=1);

use Sekali\App\Handlers;
use Sekali\App\RefreshError;

return static function (Handlers $webhooks, string $customer): string {
    try {
        return implode('; ', $webhooks->refresh('shop', $customer, timeout: 60));
    } catch (RefreshError $error) {
        return $error->getMessage();
    }
};
