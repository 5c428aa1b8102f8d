<?php

declare(strict_types=1);

namespace App;

use Sekali\App\Reject;

/**
 * From a customer's subscriptions to a plan. It reads no database, so it is easy to test.
 *
 * @phpstan-type Items = array{data: list<array{price: array{id: string}}>}
 * @phpstan-type Subscription = array{id: string, status: string, created: int, items: Items}
 */
final class Plan
{
    private const PLANS = ['price_Pro' => 'pro', 'price_Basic' => 'basic']; // your prices, the best plan first
    private const IN_FORCE = ['trialing', 'active', 'past_due']; // past_due: Stripe still retries the payment

    /**
     * Returns the best plan in force, and the newest subscription that pays for it.
     *
     * @param list<Subscription> $subscriptions
     * @return array{string, ?Subscription}
     */
    public static function of(array $subscriptions): array
    {
        $inForce = [];
        foreach ($subscriptions as $subscription) {
            if (in_array($subscription['status'], self::IN_FORCE, true)) {
                $prices = self::pricesOf($subscription);
                if (array_intersect($prices, array_keys(self::PLANS)) === []) {
                    throw new Reject('add one of ' . implode(', ', $prices) . ' to Plan::PLANS');
                }
                $inForce[sprintf('%020d %s', $subscription['created'], $subscription['id'])] = $subscription;
            }
        }
        krsort($inForce); // the newest first

        foreach (self::PLANS as $price => $plan) {
            foreach ($inForce as $subscription) {
                if (in_array($price, self::pricesOf($subscription), true)) {
                    return [$plan, $subscription];
                }
            }
        }
        return ['free', null];
    }

    /**
     * @param Subscription $subscription
     * @return list<string>
     */
    private static function pricesOf(array $subscription): array
    {
        return array_map(fn (array $item): string => $item['price']['id'], $subscription['items']['data']);
    }
}
