<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/** An order with two of these was paid twice, and needs a refund. */
class Payment extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
