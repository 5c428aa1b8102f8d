<?php

declare(strict_types=1);

namespace Tests\Feature;

use App\BillingRules;
use App\Models\Customer;
use Illuminate\Foundation\Testing\DatabaseTransactions;
use Sekali\App\Handlers;
use Sekali\App\Outcome;
use Sekali\App\Reject;
use Sekali\App\Testing;
use Tests\TestCase;

/**
 * @phpstan-import-type State from BillingRules
 * @phpstan-type Cases = array{
 *     rules: list<array{about: string, state: State, expected: string}>,
 *     history: list<array{about: string, state: State, changes: list<string>, account: string, receipts: int}>
 * }
 */
final class StripeTest extends TestCase
{
    use DatabaseTransactions;

    protected function setUp(): void
    {
        parent::setUp();
        $this->artisan('migrate');
    }

    public function testTheRules(): void
    {
        foreach ($this->cases()['rules'] as $case) {
            try {
                $found = BillingRules::planOf($case['state']);
                foreach (BillingRules::purchasesOf($case['state'], 1000) as $purchase) {
                    $found .= ", {$purchase['id']} {$purchase['credits']}" . ($purchase['isOld'] ? ' old' : '');
                }
            } catch (Reject) {
                $found = 'rejected';
            }
            self::assertSame($case['expected'], $found, $case['about']);
        }
    }

    public function testEachDifferenceIsBookedOnce(): void
    {
        config(['billing.start' => '1000']);
        /** @var Customer $customer */
        $customer = Customer::query()->create(['id' => 'cus_1', 'email' => 'buyer@example.com']);
        foreach ($this->cases()['history'] as $step) {
            $outcome = $this->deliver('sekali.customer', $step['state']);
            $customer->refresh();
            $found = [$outcome->changes, "$customer->plan $customer->credits", count($outcome->tasks)];
            self::assertSame([$step['changes'], $step['account'], $step['receipts']], $found, $step['about']);
        }
    }

    public function testNothingRunsWithoutAStartTime(): void
    {
        config(['billing.start' => null]);
        $this->expectExceptionMessage('BILLING_START');
        $this->deliver('sekali.customer', ['customer' => ['id' => 'cus_1']]);
    }

    public function testAPurchaseWithoutACustomerIsRejected(): void
    {
        $session = ['mode' => 'payment', 'payment_status' => 'paid', 'customer' => null];
        $this->expectException(Reject::class);
        $this->deliver('checkout.session.completed', ['data' => ['object' => $session]]);
    }

    /** @param array<mixed> $payload */
    private function deliver(string $type, array $payload): Outcome
    {
        /** @var Handlers $webhooks */
        $webhooks = app(Handlers::class);
        return Testing::deliver($webhooks, 'stripe', $type, $payload);
    }

    /** @return Cases */
    private function cases(): array
    {
        /** @var Cases */
        return json_decode((string) file_get_contents(__DIR__ . '/billing-cases.json'), true);
    }
}
