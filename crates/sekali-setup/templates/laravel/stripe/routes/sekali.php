<?php

declare(strict_types=1);

use App\Models\CreditPack;
use App\Models\Customer;
use App\Models\StripeSubscription;
use App\Plan;
use Illuminate\Mail\Message;
use Illuminate\Support\Facades\Mail;
use Sekali\App\Event;
use Sekali\App\Reject;
use Sekali\App\Wait;

/** @var Sekali\App\Handlers $webhooks The package provides it, and the route POST /sekali. */

$pack = 100; // the credits for a one-time payment. Refunds are left to you
$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];

$customerId = function (Event $event): ?string {
    /** @var array{data: array{object: array{customer: ?string}}} $payload */
    $payload = $event->payload;
    return $payload['data']['object']['customer'];
};

// An old subscription may end after a new one began, so the plan is derived from all of them.
// Imports call this too, and would drop a task, so it schedules none.
$derivePlan = function (Event $event) use ($customerId): void {
    $id = (string) $customerId($event);
    /**
     * @var list<array{
     *     id: string, status: string, created: int, items: array{data: list<array{price: array{id: string}}>}
     * }> $subscriptions
     */
    $subscriptions = StripeSubscription::query()->where('customer', $id)->pluck('data')->all();
    if ($subscriptions === []) {
        throw new Reject('the mirror lacks this subscription; does Sekali write to this database?');
    }
    [$plan, $subscription] = Plan::of($subscriptions);

    $customer = Customer::query()->whereKey($id);
    if ($subscription !== null && !$customer->exists() && $event->waited < 3600) {
        throw new Wait("$id is not linked to a user yet");
    }
    $customer->update(['plan' => $plan, 'subscription_id' => $subscription['id'] ?? null]);
};
$webhooks->latest('stripe', 'customer.subscription.*', $derivePlan, name: 'derivePlan', group: 'subscription');

$findCustomer = function (Event $event) use ($customerId): Customer {
    $id = $customerId($event)
        ?? throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
    $customer = Customer::query()->find($id);
    return $customer instanceof Customer ? $customer : throw new Wait("$id is not linked to a user yet");
};

$isPaidPack = fn (Event $event): bool => data_get($event->payload, 'data.object.mode') === 'payment'
    && data_get($event->payload, 'data.object.payment_status') === 'paid'
    && data_get($event->payload, 'data.object.amount_total') !== 0;

// Two events can report one purchase, so it is recorded under the session's id.
$webhooks->each('stripe', $checkout, function (Event $event) use ($findCustomer, $pack): void {
    [$id, $customer] = [(string) data_get($event->payload, 'data.object.id'), $findCustomer($event)];
    if (CreditPack::query()->find($id) === null) {
        CreditPack::query()->create(['id' => $id, 'customer_id' => $customer->id, 'credits' => $pack]);
        // Add in SQL: your other code may spend credits at the same time.
        Customer::query()->whereKey($customer->id)->increment('credits', $pack);
        $event->after('sendReceipt', $customer->email, $pack);
    }
}, name: 'addCredits', when: $isPaidPack);

$webhooks->task('sendReceipt', function (Event $_event, string $to, int $credits): void {
    Mail::raw("You bought $credits credits.", fn (Message $mail): Message => $mail->to($to)->subject('Your receipt'));
});

$hasEmail = fn (Event $event): bool => data_get($event->payload, 'data.object.email') !== null;

// Customers can change their address in Stripe's portal.
$webhooks->latest('stripe', ['customer.created', 'customer.updated'], function (Event $event): void {
    /** @var array{id: string, email: string} $object */
    $object = data_get($event->payload, 'data.object');
    Customer::query()->whereKey($object['id'])->update(['email' => $object['email']]);
}, name: 'keepEmail', group: 'customer', when: $hasEmail);
