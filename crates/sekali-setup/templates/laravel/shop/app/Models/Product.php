<?php

declare(strict_types=1);

namespace App\Models;

use Illuminate\Database\Eloquent\Model;

/** @property int $stock */
class Product extends Model
{
    public $incrementing = false;
    protected $keyType = 'string';
    protected $guarded = [];
}
