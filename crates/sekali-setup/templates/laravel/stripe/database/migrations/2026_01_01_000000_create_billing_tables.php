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
            $table->integer('credits')->default(0);
            $table->timestamps();
        });
        Schema::create('credit_grants', function (Blueprint $table): void {
            $table->string('id')->primary();
            $table->integer('credits');
            $table->timestamps();
        });
    }

    public function down(): void
    {
        Schema::drop('credit_grants');
        Schema::drop('customers');
    }
};
