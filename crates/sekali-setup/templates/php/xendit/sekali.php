<?php

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;

use function App\database;
use function App\payOrder;

require_once __DIR__ . '/vendor/autoload.php';
require_once __DIR__ . '/database.php';
require_once __DIR__ . '/orders.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), database());

$invoice = function (Event $event): array {
    /** @var array{external_id: string, id: string, paid_amount: numeric, currency: string} */
    return $event->payload;
};

// A failed or expired attempt has no handler, so it changes nothing. Refunds and chargebacks are left to you.
$webhooks->each('xendit', ['PAID', 'SETTLED'], function (Event $event) use ($invoice): void {
    $paid = $invoice($event);
    payOrder($paid['external_id'], $paid['id'], (string) $paid['paid_amount'], $paid['currency']);
}, name: 'payInvoice', lock: fn (Event $event): string => $invoice($event)['external_id']);

$payment = function (Event $event): array {
    /**
     * @var array{data: array{
     *     request_amount: numeric, captures?: list<array{capture_amount: numeric}>, ...<string, string>
     * }} $payload
     */
    $payload = $event->payload;
    return $payload['data'];
};
$hasSucceeded = fn (Event $event): bool => $payment($event)['status'] === 'SUCCEEDED';

$webhooks->each('xendit', 'payment.capture', function (Event $event) use ($payment): void {
    $paid = $payment($event);
    // A partial capture is less than was requested.
    $amount = (string) ($paid['captures'][0]['capture_amount'] ?? $paid['request_amount']);
    payOrder($paid['reference_id'], $paid['payment_id'], $amount, $paid['currency']);
}, name: 'payRequest', when: $hasSucceeded, lock: fn (Event $event): string => $payment($event)['reference_id']);

if (PHP_SAPI !== 'cli') {
    $webhooks->serve();
}
return $webhooks;
