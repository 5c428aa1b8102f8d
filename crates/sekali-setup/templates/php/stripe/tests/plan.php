<?php

declare(strict_types=1);

use App\Plan;
use Sekali\App\Reject;

use function Tests\assertSame;
use function Tests\assertThrows;

if (PHP_SAPI !== 'cli') {
    return;
}
require __DIR__ . '/checks.php';
require __DIR__ . '/../vendor/autoload.php';
require __DIR__ . '/../Plan.php';

$pro = ['id' => 'sub_1', 'status' => 'active', 'created' => 1];
$pro['items'] = ['data' => [['price' => ['id' => 'price_Pro']]]];
$basic = ['id' => 'sub_2', 'status' => 'trialing', 'created' => 2];
$basic['items'] = ['data' => [['price' => ['id' => 'price_Basic']]]];
$unknown = [...$pro, 'items' => ['data' => [['price' => ['id' => 'price_Unknown']]]]];

// The best subscription in force decides.
assertSame(['pro', $pro], Plan::of([$pro, $basic]));
assertSame(['basic', $basic], Plan::of([[...$pro, 'status' => 'canceled'], $basic]));
assertSame(['free', null], Plan::of([[...$basic, 'status' => 'unpaid']]));

// An unknown price is rejected while it is in force.
assertThrows(Reject::class, fn (): array => Plan::of([$unknown]));
assertSame(['free', null], Plan::of([[...$unknown, 'status' => 'canceled']]));
echo "passed\n";
