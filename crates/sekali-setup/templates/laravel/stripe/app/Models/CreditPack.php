<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/** A purchase of credits, under the id of its Checkout Session. */
class CreditPack extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
