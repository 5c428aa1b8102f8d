<?php

declare(strict_types=1);

namespace Tests\Unit;

use App\Plan;
use PHPUnit\Framework\TestCase;
use Sekali\App\Reject;

/** @phpstan-import-type Subscription from Plan */
final class PlanTest extends TestCase
{
    public function testTheBestSubscriptionInForceDecides(): void
    {
        $pro = $this->subscription('price_Pro', 'active', 1);
        $basic = $this->subscription('price_Basic', 'trialing', 2);
        self::assertSame(['pro', $pro], Plan::of([$pro, $basic]));
        self::assertSame(['basic', $basic], Plan::of([$this->subscription('price_Pro', 'canceled'), $basic]));
        self::assertSame(['free', null], Plan::of([$this->subscription('price_Basic', 'unpaid')]));
    }

    public function testAnUnknownPriceIsRejectedWhileItIsInForce(): void
    {
        self::assertSame(['free', null], Plan::of([$this->subscription('price_Unknown', 'canceled')]));
        $this->expectException(Reject::class);
        Plan::of([$this->subscription('price_Unknown', 'active')]);
    }

    /** @return Subscription */
    private function subscription(string $price, string $status, int $created = 1): array
    {
        $items = ['data' => [['price' => ['id' => $price]]]];
        return ['id' => "sub_$created", 'status' => $status, 'created' => $created, 'items' => $items];
    }
}
