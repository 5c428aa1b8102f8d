<?php

declare(strict_types=1);

namespace Tests\Feature;

use App\Models\Order;
use App\Models\Product;
use Illuminate\Foundation\Testing\DatabaseTransactions;
use Sekali\App\Handlers;
use Sekali\App\Reject;
use Sekali\App\Testing;
use Sekali\App\Wait;
use Tests\TestCase;

final class XenditTest extends TestCase
{
    use DatabaseTransactions;

    protected function setUp(): void
    {
        parent::setUp();
        $this->artisan('migrate');
        Product::query()->create(['id' => 'book', 'stock' => 10]);
        $order = ['id' => 'order-1', 'product_id' => 'book', 'quantity' => 2, 'total' => 50000, 'currency' => 'IDR'];
        Order::query()->create($order);
    }

    public function testAnOrderIsPaidOnce(): void
    {
        self::assertSame(['pending', 10], $this->notify('EXPIRED', ['id' => 'invoice-2']));
        self::assertSame(['paid', 8], $this->notify('PAID'));
        self::assertSame(['paid', 8], $this->notify('SETTLED'));
        self::assertSame(['paid', 8], $this->notify('EXPIRED', ['id' => 'invoice-3']));
    }

    public function testAnUnknownOrderWaits(): void
    {
        $this->expectException(Wait::class);
        $this->notify('PAID', ['external_id' => 'order-2']);
    }

    public function testAnotherAmountIsRejected(): void
    {
        $this->expectException(Reject::class);
        $this->notify('PAID', ['paid_amount' => 49999.99]);
    }

    public function testAPartialCaptureIsRejected(): void
    {
        $payment = ['reference_id' => 'order-1', 'payment_id' => 'py-1', 'status' => 'SUCCEEDED', 'currency' => 'IDR'];
        $partial = $payment + ['request_amount' => 50000, 'captures' => [['capture_amount' => 40000]]];
        $this->expectException(Reject::class);
        $this->notify('payment.capture', ['data' => $partial]);
    }

    public function testAnotherCurrencyIsRejected(): void
    {
        $this->expectException(Reject::class);
        $this->notify('PAID', ['currency' => 'USD']);
    }

    /**
     * @param array<string, mixed> $changes
     * @return list<mixed> the order's status, and the stock
     */
    private function notify(string $status, array $changes = []): array
    {
        /** @var Handlers $webhooks */
        $webhooks = app(Handlers::class);
        Testing::deliver($webhooks, 'xendit', $status, $changes + [
            'id' => 'invoice-1',
            'external_id' => 'order-1',
            'paid_amount' => 50000,
            'currency' => 'IDR',
        ]);
        return [
            Order::query()->whereKey('order-1')->value('status'),
            Product::query()->whereKey('book')->value('stock'),
        ];
    }
}
