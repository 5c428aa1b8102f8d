<?php

declare(strict_types=1);

use App\Plan;
use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Reject;
use Sekali\App\Wait;

use function App\database;
use function App\query;

require_once __DIR__ . '/vendor/autoload.php';
require_once __DIR__ . '/database.php';
require_once __DIR__ . '/Plan.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), database());

$pack = 100; // the credits for a one-time payment. Refunds are left to you
$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];

$read = function (Event $event): array {
    /** @var array{data: array{object: array<string, mixed>}} $payload */
    $payload = $event->payload;
    return $payload['data']['object'];
};
$customerId = fn (Event $event): ?string => (string) $read($event)['customer'] ?: null;

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
$derivePlan = function (Event $event) use ($customerId): void {
    $id = (string) $customerId($event);
    /** @var list<string> $rows */
    $rows = query('select data from stripe_subscriptions where customer = ?', $id)->fetchAll(PDO::FETCH_COLUMN);
    /**
     * @var list<array{
     *     id: string, status: string, created: int, items: array{data: list<array{price: array{id: string}}>}
     * }> $subscriptions
     */
    $subscriptions = array_map(fn (string $data): mixed => json_decode($data, true), $rows);
    if ($subscriptions === []) {
        throw new Reject('the mirror lacks this subscription; does Sekali write to this database?');
    }
    [$plan, $subscription] = Plan::of($subscriptions);

    $isLinked = query('select 1 from customers where id = ?', $id)->fetch() !== false;
    if ($subscription !== null && !$isLinked && $event->waited < 3600) {
        throw new Wait("$id is not linked to a user yet");
    }
    query('update customers set plan = ?, subscription_id = ? where id = ?', $plan, $subscription['id'] ?? null, $id);
};
$webhooks->latest('stripe', 'customer.subscription.*', $derivePlan, name: 'derivePlan', group: 'subscription');

$findCustomer = function (Event $event) use ($customerId): array {
    $id = $customerId($event)
        ?? throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
    /** @var array{id: string, email: string}|false $customer */
    $customer = query('select id, email from customers where id = ?', $id)->fetch();
    return $customer ?: throw new Wait("$id is not linked to a user yet");
};

$isPaidPack = fn (Event $event): bool => $read($event)['mode'] === 'payment'
    && $read($event)['payment_status'] === 'paid'
    && ($read($event)['amount_total'] ?? null) !== 0;

// Two events can report one purchase, so it is recorded under the session's id.
$webhooks->each('stripe', $checkout, function (Event $event) use ($read, $findCustomer, $pack): void {
    [$id, $customer] = [(string) $read($event)['id'], $findCustomer($event)];
    if (query('select 1 from credit_packs where id = ?', $id)->fetch() === false) {
        query('insert into credit_packs (id, customer_id, credits) values (?, ?, ?)', $id, $customer['id'], $pack);
        // Add in SQL: your other code may spend credits at the same time.
        query('update customers set credits = credits + ? where id = ?', $pack, $customer['id']);
        $event->after('sendReceipt', $customer['email'], $pack);
    }
}, name: 'addCredits', when: $isPaidPack);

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
