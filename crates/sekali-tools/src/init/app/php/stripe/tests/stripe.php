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
query("insert into customers (id, email) values ('cus_1', 'buyer@example.com')");

// Delivers a subscription's new state, and returns the customer's plan.
$subscribe = function (string $id, string $price, string $status, string $customer = 'cus_1') use ($webhooks): mixed {
    $items = ['data' => [['price' => ['id' => $price]]]];
    $payload = ['data' => ['object' => ['id' => $id, 'customer' => $customer, 'status' => $status, 'items' => $items]]];
    Testing::deliver($webhooks, 'stripe', 'customer.subscription.updated', $payload, ['entity' => $id]);
    return query("select plan from customers where id = 'cus_1'")->fetchColumn();
};

// Delivers a Checkout Session, and returns the customer's credits and the tasks that ran.
$checkOut = function (string $type, string $id, string $status, string $mode = 'payment') use ($webhooks): array {
    $object = ['id' => $id, 'customer' => 'cus_1', 'mode' => $mode, 'payment_status' => $status];
    $outcome = Testing::deliver($webhooks, 'stripe', "checkout.session.$type", ['data' => ['object' => $object]]);
    return [query("select credits from customers where id = 'cus_1'")->fetchColumn(), $outcome->tasks];
};

// The best subscription in force decides the plan.
assertSame('pro', $subscribe('sub_old', 'price_Pro', 'active'));
assertSame('pro', $subscribe('sub_new', 'price_Basic', 'active'));
assertSame('basic', $subscribe('sub_old', 'price_Pro', 'canceled'));
assertSame('free', $subscribe('sub_new', 'price_Basic', 'unpaid'));
assertThrows(Reject::class, fn (): mixed => $subscribe('sub_other', 'price_Unknown', 'active'));
assertThrows(Wait::class, fn (): mixed => $subscribe('sub_other', 'price_Pro', 'active', 'cus_unknown'));

// Only a paid pack counts, and only once.
assertSame([0, []], $checkOut('completed', 'cs_1', 'paid', 'subscription'));
assertSame([0, []], $checkOut('completed', 'cs_2', 'unpaid'));
assertSame([100, ['sendReceipt']], $checkOut('async_payment_succeeded', 'cs_2', 'paid'));
assertSame([100, []], $checkOut('completed', 'cs_2', 'paid'));
echo "passed\n";
