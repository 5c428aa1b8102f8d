<?php

declare(strict_types=1);

namespace App;

use Sekali\App\Reject;

/**
 * What a customer's state at Stripe is worth. These functions read no database, so they are easy to test.
 *
 * @phpstan-type Item = array{price: array{id: string}, quantity: ?int}
 * @phpstan-type Session = array{
 *     id: string, created: int, mode: string, status: string, payment_status: string, payment_intent: ?string,
 *     line_items: array{data: list<Item>}
 * }
 * @phpstan-type Line = array{
 *     amount: int, quantity: ?int, pricing: ?array{price_details: array{price: string}},
 *     parent: ?array{subscription_item_details: ?array{proration: bool}, invoice_item_details: ?array{proration: bool}}
 * }
 * @phpstan-type Invoice = array{
 *     id: string, created: int, status: string, parent: ?array{subscription_details: mixed},
 *     lines: array{data: list<Line>},
 *     payments: array{data: list<array{status: string, payment: array{payment_intent?: string, charge?: string}}>}
 * }
 * @phpstan-type State = array{
 *     customer: array{id: string, deleted?: bool},
 *     subscriptions: list<array{status: string, items: array{data: list<Item>}}>,
 *     checkout_sessions: list<Session>,
 *     invoices: list<Invoice>,
 *     charges: list<array{id: string, status: string, payment_intent: ?string, amount: int, amount_refunded: int}>,
 *     disputes: list<array{charge: string, status: string, amount: int}>
 * }
 * @phpstan-type Sale = array{id: string, created: int, items: list<Item>, payments: list<?string>}
 */
final class BillingRules
{
    // Your prices, the best plan first, with the credits for each unit that is bought or renewed.
    // A changed number also changes past purchases, so give a new offer a new price, and keep the retired one here.
    // The tests use these three.
    private const PRICES = [
        'price_Pro' => ['plan' => 'pro', 'credits' => 500],
        'price_Basic' => ['plan' => 'basic', 'credits' => 0],
        'price_Pack' => ['plan' => null, 'credits' => 100],
    ];
    private const IN_FORCE = ['trialing', 'active', 'past_due']; // past_due: Stripe still retries the payment
    // Disputes that hold no money. Those with "warning" are inquiries.
    private const HARMLESS = ['won', 'prevented', 'warning_needs_response', 'warning_under_review', 'warning_closed'];

    /**
     * Returns the best plan in force.
     *
     * @param State $state
     */
    public static function planOf(array $state): string
    {
        if ($state['customer']['deleted'] ?? false) {
            return 'free';
        }
        $plans = [];
        foreach ($state['subscriptions'] as $subscription) {
            if (in_array($subscription['status'], self::IN_FORCE, true)) {
                foreach ($subscription['items']['data'] as $item) {
                    $plans[] = self::offerOf($item['price']['id'])['plan'];
                }
            }
        }
        foreach (self::PRICES as $offer) {
            if ($offer['plan'] !== null && in_array($offer['plan'], $plans, true)) {
                return $offer['plan'];
            }
        }
        return 'free';
    }

    /**
     * Returns what each paid purchase is worth now.
     *
     * @param State $state
     * @return list<array{id: string, credits: int, isOld: bool}>
     */
    public static function purchasesOf(array $state, int $start): array
    {
        $purchases = [];
        foreach (self::salesOf($state) as $sale) {
            $bought = 0;
            foreach ($sale['items'] as $item) {
                $bought += self::offerOf($item['price']['id'])['credits'] * ($item['quantity'] ?? 0);
            }
            $credits = self::creditsKept($bought, $sale['payments'], $state);
            $purchases[] = ['id' => $sale['id'], 'credits' => $credits, 'isOld' => $sale['created'] < $start];
        }
        return $purchases;
    }

    /** @return array{plan: ?string, credits: int} */
    private static function offerOf(string $price): array
    {
        return self::PRICES[$price] ?? throw new Reject("add $price to PRICES");
    }

    /**
     * Returns each paid sale, with its items and the ids of its payments. A sale that a coupon makes free counts too.
     *
     * One sale can have both a Checkout Session and an invoice. So a session counts only for a one-time payment,
     * and an invoice only for a subscription.
     *
     * @param State $state
     * @return list<Sale>
     */
    private static function salesOf(array $state): array
    {
        $sales = [];
        foreach ($state['checkout_sessions'] as $session) {
            $isPaid = $session['status'] === 'complete' && $session['payment_status'] !== 'unpaid';
            if ($session['mode'] === 'payment' && $isPaid) {
                $sales[] = [
                    'id' => $session['id'],
                    'created' => $session['created'],
                    'items' => $session['line_items']['data'],
                    'payments' => [$session['payment_intent']],
                ];
            }
        }
        foreach ($state['invoices'] as $invoice) {
            if ($invoice['status'] === 'paid' && isset($invoice['parent']['subscription_details'])) {
                $sales[] = self::saleOf($invoice);
            }
        }
        return $sales;
    }

    /**
     * @param Invoice $invoice
     * @return Sale
     */
    private static function saleOf(array $invoice): array
    {
        [$items, $payments] = [[], []];
        foreach ($invoice['lines']['data'] as $line) {
            $details = $line['parent']['subscription_item_details'] ?? $line['parent']['invoice_item_details'] ?? null;
            $price = $line['pricing']['price_details']['price'] ?? null;
            // A trial's line has no amount, and a change of plan is prorated. Neither gives credits.
            if ($line['amount'] > 0 && $price !== null && !($details['proration'] ?? false)) {
                $items[] = ['price' => ['id' => $price], 'quantity' => $line['quantity']];
            }
        }
        foreach ($invoice['payments']['data'] as $part) {
            if ($part['status'] === 'paid') {
                $payments[] = $part['payment']['payment_intent'] ?? $part['payment']['charge'] ?? null;
            }
        }
        return ['id' => $invoice['id'], 'created' => $invoice['created'], 'items' => $items, 'payments' => $payments];
    }

    /**
     * Takes off the share that is refunded or disputed. 100 credits with 1 of 3 dollars refunded are worth 66.
     *
     * @param list<?string> $payments
     * @param State $state
     */
    private static function creditsKept(int $bought, array $payments, array $state): int
    {
        [$paid, $returned] = [0, 0];
        foreach ($state['charges'] as $charge) {
            $isOwn = in_array($charge['payment_intent'] ?? $charge['id'], $payments, true);
            if ($charge['status'] !== 'succeeded' || !$isOwn) {
                continue;
            }
            $disputed = 0;
            foreach ($state['disputes'] as $dispute) {
                if ($dispute['charge'] === $charge['id'] && !in_array($dispute['status'], self::HARMLESS, true)) {
                    $disputed += $dispute['amount'];
                }
            }
            $paid += $charge['amount'];
            $returned += min($charge['amount'], $charge['amount_refunded'] + $disputed);
        }
        // Without a charge, the sale was free, or is so new that only the next state lists its charge.
        return $paid > 0 ? intdiv($bought * ($paid - $returned), $paid) : $bought;
    }
}
