<?php

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;

require_once __DIR__ . '/vendor/autoload.php';

$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), new PDO((string) getenv('DATABASE_DSN')));

// Runs once for every event, in a transaction. Add in SQL, since events run at the same time.
// If a row that you need is not there yet, throw new Sekali\App\Wait('why').
$webhooks->each('SOURCE', 'EACH', function (Event $event, PDO $db): void {
    error_log("each $event->id $event->body");
    $db->query('select 1');
});

// Skipped if a newer event of the same entity was handled. If several entities write one row, name it with by:.
$webhooks->latest('SOURCE', 'LATEST', function (Event $event, PDO $db): void {
    error_log("latest $event->id $event->entity");
    $db->query('select 1');
});

// Runs after the commit, at least once. Send emails and queue jobs here.
$webhooks->after('SOURCE', 'EACH', function (Event $event): void {
    error_log("after $event->id $event->key");
});

if (PHP_SAPI !== 'cli') {
    $webhooks->serve();
}
return $webhooks;
