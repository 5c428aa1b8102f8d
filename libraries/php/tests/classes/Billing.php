<?php

declare(strict_types=1);

namespace App\Webhooks;

use ArrayObject;
use Generator;
use Illuminate\Database\Connection;
use Sekali\App\Event;

class Billing
{
    public function __construct(private ArrayObject $log)
    {
    }

    public static function ignore(): void
    {
    }

    public function customer(Event $event): string
    {
        return $event->payload[0];
    }

    public function keep(Event $event, Connection $database, string $customer): void
    {
        $this->log[] = "$customer at level {$database->transactionLevel()}";
        $event->after('notify', 'task');
    }

    public function later(): Generator
    {
        yield;
    }

    protected function hidden(): void
    {
    }
}
