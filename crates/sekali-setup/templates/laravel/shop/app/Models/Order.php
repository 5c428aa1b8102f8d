<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/**
 * Create it before the payment, and give its id to the gateway.
 *
 * @property string $product_id
 * @property int $quantity
 * @property string $total
 * @property string $currency
 * @property string $status
 */
class Order extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
