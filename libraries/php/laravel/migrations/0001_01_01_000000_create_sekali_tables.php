<?php

declare(strict_types=1);

use Illuminate\Database\Connection;
use Illuminate\Database\Migrations\Migration;
use Illuminate\Support\Facades\DB;
use Sekali\App\Internal\Store;
use Sekali\App\Laravel\LaravelDatabase;

// The statements are plain SQL, because the library's own ignore a table prefix.
return new class extends Migration {
    public function up(): void
    {
        (new Store(new LaravelDatabase($this->database()), false))->migrate();
    }

    public function down(): void
    {
        $this->database()->statement('drop table sekali_receipts');
        $this->database()->statement('drop table sekali_positions');
    }

    public function getConnection(): string
    {
        return (string) (config('sekali.connection') ?? config('database.default'));
    }

    private function database(): Connection
    {
        /** @var Connection */
        return DB::connection($this->getConnection());
    }
};
