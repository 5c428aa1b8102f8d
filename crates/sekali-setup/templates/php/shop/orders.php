<?php

declare(strict_types=1);

namespace App;

use Sekali\App\Reject;
use Sekali\App\Wait;

/** Records a payment. Only an order's first one moves the stock. */
function payOrder(string $orderId, string $paymentId, string $amount, string $currency): void
{
    // The database compares the amounts as numbers.
    /** @var array{product_id: string, quantity: int, total: string, currency: string, fits: bool|int}|false $order */
    $order = query('select *, total = ? as fits from orders where id = ?', $amount, $orderId)->fetch();
    if ($order === false) {
        throw new Wait("the order $orderId is not there yet");
    }
    if (!$order['fits'] || $order['currency'] !== $currency) {
        throw new Reject("$amount $currency was paid, but $orderId costs {$order['total']} {$order['currency']}");
    }
    if (query('select 1 from payments where id = ?', $paymentId)->fetch() === false) {
        query('insert into payments (id, order_id) values (?, ?)', $paymentId, $orderId);
    }
    if (query("update orders set status = 'paid' where id = ? and status = 'pending'", $orderId)->rowCount() > 0) {
        // Subtract in SQL: other orders of this product run at the same time.
        query('update products set stock = stock - ? where id = ?', $order['quantity'], $order['product_id']);
    }
}
