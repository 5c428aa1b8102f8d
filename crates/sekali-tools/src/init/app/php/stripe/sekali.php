<?php

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Reject;
use Sekali\App\Wait;

use function App\database;
use function App\query;

require_once __DIR__ . '/vendor/autoload.php';
require_once __DIR__ . '/database.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), database(), strict: true);

$plans = ['price_Pro' => 'pro', 'price_Basic' => 'basic']; // your prices, the best plan first
$inForce = ['trialing', 'active', 'past_due']; // past_due: Stripe still retries the payment
$pack = 100; // the credits for a one-time payment. Refunds are left to you
$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];

$read = function (Event $event): array {
    /** @var array{data: array{object: array<string, mixed>}} $payload */
    $payload = $event->payload;
    return $payload['data']['object'];
};
$customerId = fn (Event $event): ?string => (string) $read($event)['customer'] ?: null;

$findCustomer = function (Event $event) use ($customerId): array {
    $id = $customerId($event)
        ?? throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
    /** @var array{id: string, email: string}|false $customer */
    $customer = query('select id, email from customers where id = ?', $id)->fetch();
    return $customer ?: throw new Wait("$id is not linked to a user yet");
};

// An old subscription may end after a new one began, so the plan is derived from all of them.
$keepPlan = function (Event $event) use ($read, $findCustomer, $plans, $inForce): void {
    /** @var array{id: string, status: string, items: array{data: list<array{price: array{id: string}}>}} $object */
    $object = $read($event);
    $customer = $findCustomer($event)['id'];
    $prices = array_map(fn (array $item): string => $item['price']['id'], $object['items']['data']);
    $plan = current(array_intersect_key($plans, array_flip($prices)))
        ?: throw new Reject('add one of ' . implode(', ', $prices) . ' to $plans');
    $sql = query('select 1 from subscriptions where id = ?', $object['id'])->fetch() === false
        ? 'insert into subscriptions (customer_id, plan, status, id) values (?, ?, ?, ?)'
        : 'update subscriptions set customer_id = ?, plan = ?, status = ? where id = ?';
    query($sql, $customer, $plan, $object['status'], $object['id']);

    /** @var list<array{plan: string, status: string}> $all */
    $all = query('select plan, status from subscriptions where customer_id = ?', $customer)->fetchAll();
    $held = array_filter($all, fn (array $row): bool => in_array($row['status'], $inForce, true));
    $best = current(array_intersect($plans, array_column($held, 'plan'))) ?: 'free';
    query('update customers set plan = ? where id = ?', $best, $customer);
};
$webhooks->latest(
    'stripe',
    'customer.subscription.*',
    $keepPlan,
    name: 'keepPlan',
    group: 'subscription',
    lock: $customerId,
);

$isPaidPack = fn (Event $event): bool => $read($event)['mode'] === 'payment'
    && $read($event)['payment_status'] !== 'unpaid';

// Two events can report one purchase, so it is recorded under the session's id.
$webhooks->each('stripe', $checkout, function (Event $event) use ($read, $findCustomer, $pack): void {
    [$id, $customer] = [(string) $read($event)['id'], $findCustomer($event)];
    if (query('select 1 from credit_packs where id = ?', $id)->fetch() === false) {
        query('insert into credit_packs (id, customer_id, credits) values (?, ?, ?)', $id, $customer['id'], $pack);
        // Add in SQL: the code that spends credits does not take the lock.
        query('update customers set credits = credits + ? where id = ?', $pack, $customer['id']);
        $event->after('sendReceipt', $customer['email'], $pack);
    }
}, name: 'addCredits', when: $isPaidPack, lock: $customerId);

$webhooks->task('sendReceipt', function (Event $_event, string $to, int $credits): void {
    error_log("to $to: You bought $credits credits."); // call your mailer, with the event's key as its idempotency key
});

// Customers can change their address in Stripe's portal.
$webhooks->latest('stripe', ['customer.created', 'customer.updated'], function (Event $event) use ($read): void {
    query('update customers set email = ? where id = ?', (string) $read($event)['email'], (string) $read($event)['id']);
}, name: 'keepEmail', group: 'customer', when: fn (Event $event): bool => $read($event)['email'] !== null);

if (PHP_SAPI !== 'cli') {
    $webhooks->serve();
}
return $webhooks;
