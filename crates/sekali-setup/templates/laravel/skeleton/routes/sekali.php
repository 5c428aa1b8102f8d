<?php

declare(strict_types=1);

use Sekali\App\Event;

/** @var Sekali\App\Handlers $webhooks The package provides it, and the route POST /sekali. */

// Runs once for every event, in a transaction. Add with increment(), since other code may write too.
// Two events can report one payment, so first insert its id into a table with a unique key.
// If a row that you need is not there yet, throw new Sekali\App\Wait('why').
$webhooks->each('SOURCE', '*', function (Event $event): void {
    logger("each $event->id $event->body");
});

// Skipped if a newer event of the same entity was handled, so write the whole state from any one event.
// If several entities write one row, keep a row for each, and derive the shared value under `lock`.
$webhooks->latest('SOURCE', 'a-type-of-your-choice.*', function (Event $event): void {
    logger("latest $event->id $event->entity");
});

// Runs after the commit, at least once. Send emails and queue jobs here.
$webhooks->after('SOURCE', '*', function (Event $event): void {
    logger("after $event->id $event->key");
});
