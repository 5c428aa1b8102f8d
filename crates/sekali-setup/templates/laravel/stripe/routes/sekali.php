<?php

declare(strict_types=1);

use App\BillingRules;
use App\Models\CreditGrant;
use App\Models\Customer;
use Illuminate\Mail\Message;
use Illuminate\Support\Facades\Mail;
use Sekali\App\Event;
use Sekali\App\Reject;

// On the page after Checkout, and when you link an account late, call
// app(Sekali\App\Handlers::class)->refresh('stripe', $customer->id), which needs SEKALI_URL.
// If that fails, go on: the payment's webhook does the same work.

/** @var Sekali\App\Handlers $webhooks The package provides it, and the route POST /sekali. */

$startTime = function (): int {
    $start = (string) config('billing.start');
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
    $customer = Customer::query()->find($state['customer']['id']);
    if (!$customer instanceof Customer) {
        return []; // `refresh` catches up when the account is linked
    }

    $changes = [];
    $plan = BillingRules::planOf($state);
    if ($plan !== $customer->plan) {
        $changes[] = "plan: $customer->plan -> $plan";
        $customer->update(['plan' => $plan]);
    }

    foreach (BillingRules::purchasesOf($state, $start) as ['id' => $id, 'credits' => $credits, 'isOld' => $isOld]) {
        // Your earlier code has granted an old purchase, so only its later changes move credits.
        /** @var CreditGrant $grant */
        $grant = CreditGrant::query()->firstOrCreate(['id' => $id], ['credits' => $isOld ? $credits : 0]);
        $difference = $credits - $grant->credits;
        if ($difference !== 0) {
            $grant->update(['credits' => $credits]);
            // Add in SQL, since your other code may spend credits now.
            Customer::query()->whereKey($customer->id)->increment('credits', $difference);
            $changes[] = sprintf('credits: %+d for %s', $difference, $id);
            if ($grant->wasRecentlyCreated) {
                $event->after('sendReceipt', $customer->email, $difference);
            }
        }
    }
    return $changes;
}, name: 'updateAccount');

$webhooks->task('sendReceipt', function (Event $_event, string $to, int $credits): void {
    Mail::raw("You bought $credits credits.", fn (Message $mail): Message => $mail->to($to)->subject('Your receipt'));
});

$checkout = ['checkout.session.completed', 'checkout.session.async_payment_succeeded'];
$isGuestPurchase = fn (Event $event): bool => data_get($event->payload, 'data.object.mode') === 'payment'
    && data_get($event->payload, 'data.object.payment_status') !== 'unpaid'
    && data_get($event->payload, 'data.object.customer') === null;

// A purchase without a customer is in no state, so it becomes a dead letter.
$webhooks->each('stripe', $checkout, function (): void {
    throw new Reject('nobody gets this purchase; create Checkout Sessions with a customer');
}, name: 'rejectGuest', when: $isGuestPurchase);
