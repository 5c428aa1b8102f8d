<?php

declare(strict_types=1);

use App\BillingRules;
use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Reject;

use function App\database;
use function App\query;

require_once __DIR__ . '/vendor/autoload.php';
require_once __DIR__ . '/database.php';
require_once __DIR__ . '/BillingRules.php';

// On the page after Checkout, and when you link an account late, call $webhooks->refresh('stripe', $customerId).
// If that fails, go on: the payment's webhook does the same work.
$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), database(), url: getenv('SEKALI_URL') ?: null);

$startTime = function (): int {
    $start = (string) getenv('BILLING_START');
    if (preg_match('/^\d{1,10}$/', $start) !== 1) {
        throw new RuntimeException('set BILLING_START to the Unix time, in seconds, from which purchases give credits');
    }
    return (int) $start;
};

// Gets the customer's whole state after each change of plan or money, and returns what it has changed.
$webhooks->latest('stripe', 'sekali.customer', function (Event $event) use ($startTime): array {
    $start = $startTime();
    /** @var !BillingRules::State $state */
    $state = $event->payload;
    /** @var array{id: string, email: string, plan: string}|false $customer */
    $customer = query('select id, email, plan from customers where id = ?', $state['customer']['id'])->fetch();
    if ($customer === false) {
        return []; // `refresh` catches up when the account is linked
    }

    $changes = [];
    $plan = BillingRules::planOf($state);
    if ($plan !== $customer['plan']) {
        query('update customers set plan = ? where id = ?', $plan, $customer['id']);
        $changes[] = "plan: {$customer['plan']} -> $plan";
    }

    foreach (BillingRules::purchasesOf($state, $start) as ['id' => $id, 'credits' => $credits, 'isOld' => $isOld]) {
        /** @var int|false $booked */
        $booked = query('select credits from credit_grants where id = ?', $id)->fetchColumn();
        $isNew = $booked === false;
        if ($booked === false) {
            // Your earlier code has granted an old purchase, so only its later changes move credits.
            $booked = $isOld ? $credits : 0;
            query('insert into credit_grants (id, credits) values (?, ?)', $id, $booked);
        }
        $difference = $credits - $booked;
        if ($difference !== 0) {
            query('update credit_grants set credits = ? where id = ?', $credits, $id);
            // Add in SQL, since your other code may spend credits now.
            query('update customers set credits = credits + ? where id = ?', $difference, $customer['id']);
            $changes[] = sprintf('credits: %+d for %s', $difference, $id);
            if ($isNew) {
                $event->after('sendReceipt', $customer['email'], $difference);
            }
        }
    }
    return $changes;
}, name: 'updateAccount');

$webhooks->task('sendReceipt', function (Event $_event, string $to, int $credits): void {
    error_log("to $to: You bought $credits credits."); // call your mailer, with the event's key as its idempotency key
});

$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];
$isGuestPurchase = function (Event $event): bool {
    /** @var array{data: array{object: array{mode: string, payment_status: string, customer: ?string}}} $payload */
    $payload = $event->payload;
    $session = $payload['data']['object'];
    return $session['mode'] === 'payment' && $session['payment_status'] !== 'unpaid' && $session['customer'] === null;
};

// A purchase without a customer is in no state, so it becomes a dead letter.
$webhooks->each('stripe', $checkout, function (): void {
    throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
}, name: 'rejectGuest', when: $isGuestPurchase);

// A page that requires this file only gets the handlers.
if (PHP_SAPI !== 'cli' && get_included_files()[0] === __FILE__) {
    $webhooks->serve();
}
return $webhooks;
