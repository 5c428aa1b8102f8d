<?php

// The handlers of app.php and laravel.php.

declare(strict_types=1);

use Illuminate\Support\Facades\DB;
use Sekali\App\Event;
use Sekali\App\Handlers;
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

$mailEach = function (Event $event, string $field): void {
    foreach ($event->json[$field] ?? [] as $text) {
        $event->after('mail', $text);
    }
};

$keep = function (Event $event, object $db) use ($sql, $pause, $mailEach): void {
    $sql($db, "update states set state = '{$event->payload['state']}' where id = '$event->entity'");
    $mailEach($event, 'mails');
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

$undo = function (Event $event, object $db): void {
    $db instanceof PDO ? $db->exec('savepoint undone') : $db->beginTransaction();
    $event->after('mail', 'undone');
    $db instanceof PDO ? $db->exec('rollback to savepoint undone') : $db->rollBack();
};

$save = function (Event $event, object $db) use ($sql, $pause, $mailEach, $undo): void {
    $read = "select amount from balances where id = '$event->entity'";
    $balance = $db instanceof PDO ? $db->query($read)->fetchColumn() : $db->selectOne($read)->amount;
    $pause('inside', $event);
    $sum = $balance + $event->payload['amount'];
    $sql($db, "update balances set amount = $sum where id = '$event->entity'");
    $sql($db, "insert into ledger values ('$event->id')");
    $mailEach($event, 'mails');
    $row = "insert into ledger values ('beside $event->id')";
    $beside = fn () => $db instanceof PDO || DB::connection('second')->insert($row);
    match ($event->payload['then'] ?? '') {
        'beside' => $db instanceof PDO || rescue($beside, report: false),
        'outside' => Handlers::outside($beside),
        'undo' => $undo($event, $db),
        default => null,
    };
    if (file_exists('broken')) {
        throw new RangeException('it is broken');
    }
};

$bonus = function (Event $event, object $db) use ($sql, $pause, $mailEach): void {
    $sql($db, "insert into ledger values ('bonus $event->id')");
    $pause('bonus', $event);
    $mailEach($event, 'bonus_mails');
};

$record = function (Event $event, object $db) use ($sql): void {
    $sql($db, "insert into ledger values ('$event->id')");
};

$attach = function (Event $event, object $db) use ($sql, $pause): void {
    if ($sql($db, "update balances set amount = amount + {$event->payload['amount']} where id = '$event->entity'")) {
        return;
    }
    if ($event->waited < $event->payload['patience']) {
        throw new Wait('the balance is not there yet');
    }
    $pause('gave-up', $event);
};

$fetchRemote = function (Event $event) use ($pause): string {
    $text = file_get_contents("remote-{$event->payload['owner']}");
    file_put_contents('prepared', "$event->id\n", FILE_APPEND);
    $count = count(array_keys(file('prepared', FILE_IGNORE_NEW_LINES), $event->id, true));
    $pause("fetch$count", $event);
    return $text;
};

$refresh = function (Event $event, object $db, string $text) use ($sql, $pause): void {
    $pause('inside', $event);
    $sql($db, "update states set state = '$text' where id = '{$event->payload['owner']}'");
    $sql($db, "insert into ledger values ('$event->id')");
};

$add = function (Event $event, object $db) use ($sql, $pause): void {
    ['owner' => $owner, 'amount' => $amount, 'then' => $then] = $event->payload;
    if ($then === 'open') {
        $sql($db, "insert into balances values ('$owner', 0)");
    }
    $read = "select max(amount) as amount from balances where id = '$owner'";
    $balance = $db instanceof PDO ? $db->query($read)->fetchColumn() : $db->selectOne($read)->amount;
    $sum = ($balance ?? throw new Wait('the balance is not there yet')) + $amount;
    $pause('inside', $event);
    $sql($db, "update balances set amount = $sum where id = '$owner'");
};

$derive = function (Event $event, object $db) use ($sql): array {
    ['id' => $id, 'name' => $name] = $event->payload['customer'];
    if (file_exists('broken')) {
        throw new RuntimeException('it is broken');
    }
    $sql($db, "insert into ledger values ('$id')");
    if ($sql($db, "update states set state = '$name' where id = '$id' and state <> '$name'") === 0) {
        return [];
    }
    $event->after('mail', $name);
    return ["name: $name"];
};

if (!file_exists('without-mail')) {
    $webhooks->task('mail', function (Event $event, string $text) use ($pause): void {
        $pause('task', $event);
        if (file_exists('broken-task') && $text !== 'safe') {
            throw new RuntimeException('no mail today');
        }
        file_put_contents('mailed', "$event->id $text $event->key\n", FILE_APPEND);
    });
}

$field = fn (string $name) => fn (Event $event) => $event->payload[$name] ?? null;
$isKept = fn (Event $event) => $event->payload['state'] !== 'ignored';
foreach (['shop', 'sync'] as $source) {
    $webhooks->each($source, 'pay', $credit, prepare: $prepare, name: 'credit');
    $webhooks->latest($source, 'state.*', $keep, group: 'state', prepare: $prepare, name: 'keep', when: $isKept);
    $webhooks->latest($source, 'plan', $keepPlan, group: 'plan', by: fn (Event $event) => $event->payload['owner']);
    $webhooks->after($source, 'pay', $notify, name: 'notify');
    if (!file_exists('without-save')) {
        $webhooks->each($source, 'save', $save, name: 'save', lock: $field('owner'));
    }
    if (file_exists('with-bonus')) {
        $webhooks->each($source, 'save', $bonus, name: 'bonus', lock: $field('second_owner'));
    }
    $webhooks->each($source, 'invoice', $record, name: 'record');
    $webhooks->each($source, 'invoice', $attach, name: 'attach');
    $webhooks->each($source, 'refresh', $refresh, prepare: $fetchRemote, name: 'refresh', lock: $field('owner'));
    $webhooks->each($source, 'add', $add, prepare: $fetchRemote, name: 'add');
}
$webhooks->latest('shop', 'sekali.customer', $derive, group: 'account', name: 'derive');
