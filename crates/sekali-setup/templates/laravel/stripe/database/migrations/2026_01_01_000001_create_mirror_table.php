<?php

declare(strict_types=1);

use Illuminate\Database\Migrations\Migration;
use Illuminate\Database\Schema\Blueprint;
use Illuminate\Support\Facades\Schema;

return new class extends Migration {
    public function up(): void
    {
        Schema::create('stripe_subscriptions', function (Blueprint $table): void {
            $table->string('id')->primary();
            $table->string('customer')->nullable()->index();
            $table->string('price')->nullable()->index();
            $table->string('product')->nullable()->index();
            $table->string('status')->nullable();
            $table->integer('quantity')->nullable();
            $table->dateTime('current_period_end')->nullable();
            $table->dateTime('cancel_at')->nullable();
            $table->boolean('cancel_at_period_end')->nullable();
            $table->dateTime('trial_end')->nullable();
            $table->dateTime('created')->nullable();
            $table->jsonb('data'); // the whole object
        });
    }

    public function down(): void
    {
        Schema::drop('stripe_subscriptions');
    }
};
