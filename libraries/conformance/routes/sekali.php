<?php

// The handlers of app.php and laravel.php.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Reject;
use Sekali\App\Wait;

$sql = fn (object $db, string $text): int => $db instanceof PDO ? $db->exec($text) : $db->affectingStatement($text);

$quietly = function (callable $work): bool {
    try {
        $work();
        return true;
    } catch (PDOException) {
        return false;
    }
};

$pause = function (string $point, Event $event): void {
    $hold = "hold-$point-$event->id";
    if (!file_exists($hold) || file_exists("at-$point-$event->id")) {
        return;
    }
    touch("at-$point-$event->id");
    while (file_exists($hold)) {
        usleep(10_000);
    }
};

$prepare = function (Event $event) use ($pause): int {
    $pause('prepare', $event);
    return $event->attempt;
};

$credit = function (Event $event, object $db, int $attempt) use ($sql, $quietly, $pause): array {
    ['amount' => $amount, 'then' => $then, 'other' => $other] = $event->payload + ['then' => '', 'other' => ''];
    echo 'this must not reach Sekali';
    $writeLedger = fn () => $sql($db, "insert into ledger values ('$event->id')");
    $writeLedger();
    if ($sql($db, "update balances set amount = amount + $amount where id = '$event->entity'") === 0) {
        throw new Wait('the balance is not there yet');
    }
    $pause('inside', $event);
    $cross = fn () => $sql($db, "update balances set amount = amount + 1 where id = '$other'");
    match (true) {
        $then === 'catch' && $event->attempt === 1 => $quietly(fn () => $sql($db, 'select * from no_such_table')),
        $then === 'cross' => $cross(),
        $then === 'cross and catch' => $quietly($cross) || $quietly($writeLedger),
        $then === 'commit' => throw new RuntimeException('after the commit: ' . $sql($db, 'commit')),
        $then === 'rollback' => $sql($db, 'rollback') + $writeLedger(),
        $then === 'fail' && file_exists('broken') => throw new RangeException('it is broken'),
        $then === 'reject' && file_exists('broken') => throw new Reject('it is broken'),
        default => null,
    };
    return ['attempt' => $attempt];
};

$keep = function (Event $event, object $db) use ($sql, $pause): void {
    $sql($db, "update states set state = '{$event->payload['state']}' where id = '$event->entity'");
    $pause('inside', $event);
};

$keepPlan = function (Event $event, object $db) use ($sql): void {
    $sql($db, "update states set state = '{$event->payload['state']}' where id = '{$event->payload['owner']}'");
};

$notify = function (Event $event) use ($pause): void {
    $pause('after', $event);
    if (file_exists('broken-after')) {
        throw new RuntimeException('no mail today');
    }
    file_put_contents('notified', "$event->id\n", FILE_APPEND);
};

foreach (['shop', 'sync'] as $source) {
    $webhooks->each($source, 'pay', $credit, prepare: $prepare, name: 'credit');
    $webhooks->latest($source, 'state.*', $keep, group: 'state', prepare: $prepare, name: 'keep');
    $webhooks->latest($source, 'plan', $keepPlan, group: 'plan', by: fn (Event $event) => $event->payload['owner']);
    $webhooks->after($source, 'pay', $notify, name: 'notify');
}
