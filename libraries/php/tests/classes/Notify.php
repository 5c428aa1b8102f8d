<?php

declare(strict_types=1);

namespace App\Webhooks;

use ArrayObject;
use Sekali\App\Event;

class Notify
{
    public function __construct(private ArrayObject $log)
    {
    }

    public function __invoke(Event $event, string $text = 'after'): void
    {
        $this->log[] = "$text of $event->id";
    }
}
