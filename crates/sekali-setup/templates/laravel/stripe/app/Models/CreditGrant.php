<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/**
 * The credits that are booked for a purchase. Never delete a row, or its purchase is granted again.
 *
 * @property string $id of the Checkout Session or the invoice
 * @property int $credits
 */
class CreditGrant extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
