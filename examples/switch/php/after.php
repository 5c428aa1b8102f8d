<?php

// A handler behind Sekali, which stores the answers: php -S 127.0.0.1:8001 php/after.php
// First create the library's tables: vendor/bin/sekali-app migrate php/after.php

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;

require_once __DIR__ . '/../vendor/autoload.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), new PDO((string) getenv('DATABASE_DSN')));

$webhooks->each('gateway', '*', function (Event $event, PDO $database): array {
    $database->prepare('insert into ledger (event_id) values (?)')->execute([$event->id]);
    return ['received' => $event->id];
});

if (PHP_SAPI !== 'cli') {
    $webhooks->serve();
}
return $webhooks;
