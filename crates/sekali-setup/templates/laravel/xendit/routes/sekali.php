<?php

declare(strict_types=1);

use App\Orders;
use Sekali\App\Event;

/** @var Sekali\App\Handlers $webhooks The package provides it, and the route POST /sekali. */

// A failed or expired attempt has no handler, so it changes nothing. Refunds and chargebacks are left to you.
$webhooks->each('xendit', ['PAID', 'SETTLED'], function (Event $event): void {
    /** @var array{external_id: string, id: string, paid_amount: numeric, currency: string} $paid */
    $paid = $event->payload;
    Orders::pay($paid['external_id'], $paid['id'], (string) $paid['paid_amount'], $paid['currency']);
}, name: 'payInvoice', lock: fn (Event $event): mixed => data_get($event->payload, 'external_id'));

$hasSucceeded = fn (Event $event): bool => data_get($event->payload, 'data.status') === 'SUCCEEDED';
$referenceId = fn (Event $event): mixed => data_get($event->payload, 'data.reference_id');

$webhooks->each('xendit', 'payment.capture', function (Event $event): void {
    /** @var array{reference_id: string, payment_id: string, request_amount: numeric, currency: string} $paid */
    $paid = data_get($event->payload, 'data');
    // A partial capture is less than was requested.
    $amount = (string) data_get($paid, 'captures.0.capture_amount', $paid['request_amount']);
    Orders::pay($paid['reference_id'], $paid['payment_id'], $amount, $paid['currency']);
}, name: 'payRequest', when: $hasSucceeded, lock: $referenceId);
