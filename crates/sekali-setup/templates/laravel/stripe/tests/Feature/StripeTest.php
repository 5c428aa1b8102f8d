<?php

declare(strict_types=1);

namespace Tests\Feature;

use App\Models\Customer;
use App\Models\StripeSubscription;
use Illuminate\Foundation\Testing\DatabaseTransactions;
use Sekali\App\Handlers;
use Sekali\App\Testing;
use Sekali\App\Wait;
use Tests\TestCase;

final class StripeTest extends TestCase
{
    use DatabaseTransactions;

    protected function setUp(): void
    {
        parent::setUp();
        $this->artisan('migrate');
        Customer::query()->create(['id' => 'cus_1', 'email' => 'buyer@example.com']);
    }

    public function testTheEndOfAnOldSubscriptionLeavesThePlanOfTheNewOne(): void
    {
        self::assertSame('pro', $this->subscribe('sub_old', 'price_Pro', 'active'));
        self::assertSame('pro', $this->subscribe('sub_new', 'price_Basic', 'active'));
        self::assertSame('basic', $this->subscribe('sub_old', 'price_Pro', 'canceled'));
    }

    public function testOnlyAPaidPackCountsAndOnlyOnce(): void
    {
        self::assertSame([0, []], $this->checkOut('completed', 'cs_1', 'paid', ['mode' => 'subscription']));
        self::assertSame([0, []], $this->checkOut('completed', 'cs_2', 'unpaid'));
        self::assertSame([0, []], $this->checkOut('completed', 'cs_3', 'no_payment_required'));
        self::assertSame([0, []], $this->checkOut('completed', 'cs_4', 'paid', ['amount_total' => 0]));
        self::assertSame([100, ['sendReceipt']], $this->checkOut('async_payment_succeeded', 'cs_2', 'paid'));
        self::assertSame([100, []], $this->checkOut('completed', 'cs_2', 'paid'));
    }

    public function testAnUnknownCustomerWaits(): void
    {
        $this->expectException(Wait::class);
        $this->subscribe('sub_other', 'price_Pro', 'active', 'cus_unknown');
    }

    /** Mirrors a subscription as Sekali would, delivers its event, and returns the customer's plan. */
    private function subscribe(string $id, string $price, string $status, string $customer = 'cus_1'): mixed
    {
        $items = ['data' => [['price' => ['id' => $price]]]];
        $object = ['id' => $id, 'customer' => $customer, 'status' => $status, 'created' => 1, 'items' => $items];
        StripeSubscription::query()->updateOrCreate(['id' => $id], ['customer' => $customer, 'data' => $object]);
        $payload = ['data' => ['object' => $object]];
        Testing::deliver($this->webhooks(), 'stripe', 'customer.subscription.updated', $payload, ['entity' => $id]);
        return Customer::query()->whereKey('cus_1')->value('plan');
    }

    /**
     * @param array<string, mixed> $changes
     * @return list<mixed> the customer's credits, and the tasks that ran
     */
    private function checkOut(string $type, string $id, string $status, array $changes = []): array
    {
        $object = ['id' => $id, 'customer' => 'cus_1', 'mode' => 'payment', 'payment_status' => $status];
        $payload = ['data' => ['object' => $changes + $object + ['amount_total' => 500]]];
        $outcome = Testing::deliver($this->webhooks(), 'stripe', "checkout.session.$type", $payload);
        return [Customer::query()->whereKey('cus_1')->value('credits'), $outcome->tasks];
    }

    private function webhooks(): Handlers
    {
        /** @var Handlers */
        return app(Handlers::class);
    }
}
