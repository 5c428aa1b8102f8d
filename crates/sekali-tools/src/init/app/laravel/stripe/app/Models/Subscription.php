<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/** A subscription at Stripe, also one that has ended. */
class Subscription extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
