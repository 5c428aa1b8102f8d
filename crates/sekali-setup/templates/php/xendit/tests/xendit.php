<?php

declare(strict_types=1);

use Sekali\App\Reject;
use Sekali\App\Testing;
use Sekali\App\Wait;

use function App\database;
use function App\query;
use function Tests\assertSame;
use function Tests\assertThrows;

if (PHP_SAPI !== 'cli') {
    return;
}
require __DIR__ . '/checks.php';
/** @var Sekali\App\Handlers $webhooks */
$webhooks = require __DIR__ . '/../sekali.php';

// It is never committed.
database()->beginTransaction();
query("insert into products values ('book', 10)");
query("insert into orders values ('order-1', 'book', 2, 50000, 'IDR', 'pending')");

// Delivers an invoice, and returns the order's status and the stock.
$notify = function (string $status, array $changes = []) use ($webhooks): mixed {
    Testing::deliver($webhooks, 'xendit', $status, $changes + [
        'id' => 'invoice-1',
        'external_id' => 'order-1',
        'paid_amount' => 50000,
        'currency' => 'IDR',
    ]);
    return query("select status, stock from orders o join products p on p.id = product_id where o.id = 'order-1'")
        ->fetch(PDO::FETCH_NUM);
};

// An order is paid once and in full.
assertThrows(Wait::class, fn (): mixed => $notify('PAID', ['external_id' => 'order-2']));
assertThrows(Reject::class, fn (): mixed => $notify('PAID', ['paid_amount' => 49999.99]));
assertThrows(Reject::class, fn (): mixed => $notify('PAID', ['currency' => 'USD']));
$payment = ['reference_id' => 'order-1', 'payment_id' => 'py-1', 'status' => 'SUCCEEDED', 'currency' => 'IDR'];
$partial = $payment + ['request_amount' => 50000, 'captures' => [['capture_amount' => 40000]]];
assertThrows(Reject::class, fn (): mixed => $notify('payment.capture', ['data' => $partial]));
assertSame(['pending', 10], $notify('EXPIRED', ['id' => 'invoice-2']));
assertSame(['paid', 8], $notify('PAID'));
assertSame(['paid', 8], $notify('SETTLED'));
assertSame(['paid', 8], $notify('EXPIRED', ['id' => 'invoice-3']));
echo "passed\n";
