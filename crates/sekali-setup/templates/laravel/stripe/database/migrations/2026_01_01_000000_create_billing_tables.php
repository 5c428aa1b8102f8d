<?php

declare(strict_types=1);

use Illuminate\Database\Migrations\Migration;
use Illuminate\Database\Schema\Blueprint;
use Illuminate\Support\Facades\Schema;

return new class extends Migration {
    public function up(): void
    {
        Schema::create('customers', function (Blueprint $table): void {
            $table->string('id')->primary();
            $table->string('email');
            $table->string('plan')->default('free');
            $table->string('subscription_id')->nullable();
            $table->integer('credits')->default(0);
            $table->timestamps();
        });
        Schema::create('credit_packs', function (Blueprint $table): void {
            $table->string('id')->primary();
            $table->string('customer_id');
            $table->foreign('customer_id')->references('id')->on('customers');
            $table->integer('credits');
            $table->timestamps();
        });
    }

    public function down(): void
    {
        Schema::drop('credit_packs');
        Schema::drop('customers');
    }
};
