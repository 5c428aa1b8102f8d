<?php

declare(strict_types=1);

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
query("insert into customers (id, email) values ('cus_1', 'buyer@example.com')");

// Mirrors a subscription as Sekali would, delivers its event, and returns the customer's plan.
$subscribe = function (string $id, string $price, string $status, string $customer = 'cus_1') use ($webhooks): mixed {
    $items = ['data' => [['price' => ['id' => $price]]]];
    $object = ['id' => $id, 'customer' => $customer, 'status' => $status, 'created' => 1, 'items' => $items];
    $data = json_encode($object, JSON_THROW_ON_ERROR);
    query('delete from stripe_subscriptions where id = ?', $id);
    query('insert into stripe_subscriptions (id, customer, data) values (?, ?, ?)', $id, $customer, $data);
    $payload = ['data' => ['object' => $object]];
    Testing::deliver($webhooks, 'stripe', 'customer.subscription.updated', $payload, ['entity' => $id]);
    return query("select plan from customers where id = 'cus_1'")->fetchColumn();
};

// Delivers a Checkout Session, and returns the customer's credits and the tasks that ran.
$checkOut = function (string $type, string $id, string $status, array $changes = []) use ($webhooks): array {
    $object = ['id' => $id, 'customer' => 'cus_1', 'mode' => 'payment', 'payment_status' => $status];
    $payload = ['data' => ['object' => $changes + $object + ['amount_total' => 500]]];
    $outcome = Testing::deliver($webhooks, 'stripe', "checkout.session.$type", $payload);
    return [query("select credits from customers where id = 'cus_1'")->fetchColumn(), $outcome->tasks];
};

// The end of an old subscription leaves the plan of the new one.
assertSame('pro', $subscribe('sub_old', 'price_Pro', 'active'));
assertSame('pro', $subscribe('sub_new', 'price_Basic', 'active'));
assertSame('basic', $subscribe('sub_old', 'price_Pro', 'canceled'));
assertThrows(Wait::class, fn (): mixed => $subscribe('sub_other', 'price_Pro', 'active', 'cus_unknown'));

// Only a paid pack counts, and only once.
assertSame([0, []], $checkOut('completed', 'cs_1', 'paid', ['mode' => 'subscription']));
assertSame([0, []], $checkOut('completed', 'cs_2', 'unpaid'));
assertSame([0, []], $checkOut('completed', 'cs_3', 'no_payment_required'));
assertSame([0, []], $checkOut('completed', 'cs_4', 'paid', ['amount_total' => 0]));
assertSame([100, ['sendReceipt']], $checkOut('async_payment_succeeded', 'cs_2', 'paid'));
assertSame([100, []], $checkOut('completed', 'cs_2', 'paid'));
echo "passed\n";
