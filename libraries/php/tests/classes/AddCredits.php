<?php

declare(strict_types=1);

namespace App\Webhooks;

use ArrayObject;
use Illuminate\Database\Connection;
use Sekali\App\Event;

class AddCredits
{
    public function __construct(private ArrayObject $log)
    {
        $log[] = 'built';
    }

    public function handle(Event $event, Connection $database): void
    {
        $database->table('ledger')->insert(['event' => $event->id]);
    }

    public function __invoke(): void
    {
        $this->log[] = 'invoked';
    }
}
