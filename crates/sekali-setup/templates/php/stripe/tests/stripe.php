<?php

declare(strict_types=1);

use App\BillingRules;
use Sekali\App\Reject;
use Sekali\App\Testing;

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

/**
 * @var array{
 *     rules: list<array{about: string, state: !BillingRules::State, expected: string}>,
 *     history: non-empty-list<array{state: array<mixed>, changes: list<string>, account: string, receipts: int}>
 * } $cases
 */
$cases = json_decode((string) file_get_contents(__DIR__ . '/billing-cases.json'), true);

// The rules.
foreach ($cases['rules'] as $case) {
    try {
        $found = BillingRules::planOf($case['state']);
        foreach (BillingRules::purchasesOf($case['state'], 1000) as $purchase) {
            $found .= ", {$purchase['id']} {$purchase['credits']}" . ($purchase['isOld'] ? ' old' : '');
        }
    } catch (Reject) {
        $found = 'rejected';
    }
    assertSame([$case['about'], $case['expected']], [$case['about'], $found]);
}

// It is never committed.
database()->beginTransaction();
query("insert into customers (id, email) values ('cus_1', 'buyer@example.com')");

// Nothing runs without a start time in seconds.
foreach (['', '2027-01-01', '1798761600000'] as $start) {
    putenv("BILLING_START=$start");
    $work = fn (): mixed => Testing::deliver($webhooks, 'stripe', 'sekali.customer', $cases['history'][0]['state']);
    assertThrows(RuntimeException::class, $work);
}

// Each difference is booked once.
putenv('BILLING_START=1000');
foreach ($cases['history'] as $step) {
    $outcome = Testing::deliver($webhooks, 'stripe', 'sekali.customer', $step['state']);
    /** @var array{plan: string, credits: int} $customer */
    $customer = query("select plan, credits from customers where id = 'cus_1'")->fetch();
    $found = [$outcome->changes, "{$customer['plan']} {$customer['credits']}", count($outcome->tasks)];
    assertSame([$step['changes'], $step['account'], $step['receipts']], $found);
}

// A purchase without a customer is rejected.
$payload = ['data' => ['object' => ['mode' => 'payment', 'payment_status' => 'paid', 'customer' => null]]];
$work = fn (): mixed => Testing::deliver($webhooks, 'stripe', 'checkout.session.completed', $payload);
assertThrows(Reject::class, $work);
echo "passed\n";
