<?php

declare(strict_types=1);

namespace App;

use App\Models\Order;
use App\Models\Payment;
use App\Models\Product;
use Sekali\App\Reject;
use Sekali\App\Wait;

final class Orders
{
    /** Records a payment. Only an order's first one moves the stock. */
    public static function pay(string $orderId, string $paymentId, string $amount, string $currency): void
    {
        $order = Order::query()->find($orderId);
        if (!$order instanceof Order) {
            throw new Wait("the order $orderId is not there yet");
        }
        // The database compares the amounts as numbers.
        if (!Order::query()->where(['id' => $orderId, 'total' => $amount, 'currency' => $currency])->exists()) {
            throw new Reject("$amount $currency was paid, but $orderId costs $order->total $order->currency");
        }
        Payment::query()->firstOrCreate(['id' => $paymentId], ['order_id' => $orderId]);
        if (Order::query()->where(['id' => $orderId, 'status' => 'pending'])->update(['status' => 'paid']) > 0) {
            // Subtract in SQL: other orders of this product run at the same time.
            Product::query()->whereKey($order->product_id)->decrement('stock', $order->quantity);
        }
    }
}
