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
 * @property ?string $subscription_id the one that pays for the plan
 * @property int $credits
 */
class Customer extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
