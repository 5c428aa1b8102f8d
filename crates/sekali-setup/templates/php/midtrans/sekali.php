<?php

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;

use function App\database;
use function App\payOrder;

require_once __DIR__ . '/vendor/autoload.php';
require_once __DIR__ . '/database.php';
require_once __DIR__ . '/orders.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), database(), strict: true);

$read = function (Event $event): array {
    /** @var array<string, string> */
    return $event->payload;
};

// Midtrans signs the status code, but not the status. Ask its status API before you ship the goods.
$isAccepted = fn (Event $event): bool => $read($event)['status_code'] === '200'
    && ($read($event)['fraud_status'] ?? 'accept') === 'accept';

// A card is captured and later settled. Other methods are only settled. BI-SNAP has other fields.
// A failed or expired attempt has no handler. Refunds, chargebacks and cancelled payments are left to you.
$webhooks->each('midtrans', ['capture', 'settlement'], function (Event $event) use ($read): void {
    $paid = $read($event);
    payOrder($paid['order_id'], $paid['transaction_id'], $paid['gross_amount'], $paid['currency'] ?? 'IDR');
}, name: 'payTransaction', when: $isAccepted, lock: fn (Event $event): string => $read($event)['order_id']);

if (PHP_SAPI !== 'cli') {
    $webhooks->serve();
}
return $webhooks;
