<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/** Sekali's copy of a subscription, also one that has ended. Only Sekali writes it. */
class StripeSubscription extends Model
{
    public $incrementing = false;
    public $timestamps = false;
    protected $table = 'stripe_subscriptions';
    protected $keyType = 'string';
    protected $guarded = [];
    protected $casts = [
        'current_period_end' => 'datetime',
        'cancel_at' => 'datetime',
        'cancel_at_period_end' => 'boolean',
        'trial_end' => 'datetime',
        'created' => 'datetime',
        'data' => 'array',
    ];
}
