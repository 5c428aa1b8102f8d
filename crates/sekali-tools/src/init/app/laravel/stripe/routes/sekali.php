<?php

declare(strict_types=1);

use App\Models\CreditPack;
use App\Models\Customer;
use App\Models\Subscription;
use Illuminate\Mail\Message;
use Illuminate\Support\Facades\Mail;
use Sekali\App\Event;
use Sekali\App\Reject;
use Sekali\App\Wait;

/** @var Sekali\App\Handlers $webhooks The package provides it, and the route POST /sekali. */

$plans = ['price_Pro' => 'pro', 'price_Basic' => 'basic']; // your prices, the best plan first
$inForce = ['trialing', 'active', 'past_due']; // past_due: Stripe still retries the payment
$pack = 100; // the credits for a one-time payment. Refunds are left to you
$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];

$customerId = function (Event $event): ?string {
    /** @var array{data: array{object: array{customer: ?string}}} $payload */
    $payload = $event->payload;
    return $payload['data']['object']['customer'];
};

$findCustomer = function (Event $event) use ($customerId): Customer {
    $id = $customerId($event)
        ?? throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
    $customer = Customer::query()->find($id);
    return $customer instanceof Customer ? $customer : throw new Wait("$id is not linked to a user yet");
};

// An old subscription may end after a new one began, so the plan is derived from all of them.
$keepPlan = function (Event $event) use ($findCustomer, $plans, $inForce): void {
    /** @var array{id: string, status: string, items: array{data: list<array{price: array{id: string}}>}} $object */
    $object = data_get($event->payload, 'data.object');
    $customer = $findCustomer($event);
    $prices = array_map(fn (array $item): string => $item['price']['id'], $object['items']['data']);
    $plan = current(array_intersect_key($plans, array_flip($prices)))
        ?: throw new Reject('add one of ' . implode(', ', $prices) . ' to $plans');
    $values = ['customer_id' => $customer->id, 'plan' => $plan, 'status' => $object['status']];
    Subscription::query()->updateOrCreate(['id' => $object['id']], $values);

    $held = Subscription::query()->where('customer_id', $customer->id)->whereIn('status', $inForce)->pluck('plan');
    $customer->update(['plan' => current(array_intersect($plans, $held->all())) ?: 'free']);
};
$webhooks->latest(
    'stripe',
    'customer.subscription.*',
    $keepPlan,
    name: 'keepPlan',
    group: 'subscription',
    lock: $customerId,
);

$isPaidPack = fn (Event $event): bool => data_get($event->payload, 'data.object.mode') === 'payment'
    && data_get($event->payload, 'data.object.payment_status') !== 'unpaid';

// Two events can report one purchase, so it is recorded under the session's id.
$webhooks->each('stripe', $checkout, function (Event $event) use ($findCustomer, $pack): void {
    [$id, $customer] = [(string) data_get($event->payload, 'data.object.id'), $findCustomer($event)];
    if (CreditPack::query()->find($id) === null) {
        CreditPack::query()->create(['id' => $id, 'customer_id' => $customer->id, 'credits' => $pack]);
        // Add in SQL: the code that spends credits does not take the lock.
        Customer::query()->whereKey($customer->id)->increment('credits', $pack);
        $event->after('sendReceipt', $customer->email, $pack);
    }
}, name: 'addCredits', when: $isPaidPack, lock: $customerId);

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
