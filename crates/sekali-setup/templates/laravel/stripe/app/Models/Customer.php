<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/**
 * A user's plan and credits. Link it to your user, and create it together with the customer at Stripe.
 *
 * @property string $id
 * @property string $email
 * @property string $plan
 * @property int $credits negative if spent credits were refunded
 */
class Customer extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
