<?php

// The library's tests, in plain PHP. A failure ends the script.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Internal\Protocol;
use Sekali\App\Internal\Refresh;
use Sekali\App\Response;
use Sekali\App\Testing;
use Sekali\App\Wait;

require __DIR__ . '/vendor/autoload.php';
[$same, $throws, $pick] = require __DIR__ . '/assertions.php';
$send = require __DIR__ . '/request.php';

$setUp = static function (string $file = ':memory:'): array {
    $webhooks = new Handlers('fake-app-secret-for-tests', $database = new PDO("sqlite:$file"));
    $webhooks->migrate();
    return [$webhooks, $database];
};

// The vectors.
$vectors = json_decode(file_get_contents(__DIR__ . '/vectors.json'), true);
$protocol = new Protocol(['fake-older-secret', $vectors['secret']], $vectors['destination']);
$read = fn (array $vector) => $protocol->verify($vector['signature'], base64_decode($vector['body']), $vector['now']);
foreach ($vectors['requests'] as $vector) {
    if (isset($vector['refused'])) {
        $throws($vector['refused'], fn () => $read($vector));
        continue;
    }
    $event = new Event(...$read($vector));
    $same($vector['event'], [
        'id' => $event->id,
        'type' => $event->type,
        'entity' => $event->entity,
        'version' => $event->version === null ? null : (string) $event->version,
        'time_seconds' => $event->time?->getTimestamp(),
        'key' => $event->key,
        'body' => base64_encode($event->body),
        'payload' => $event->payload ? array_map(strval(...), $event->payload) : null,
    ]);
}
foreach ($vectors['positions'] as $vector) {
    $same($vector['id'], $read($vectors['requests'][0])[0]->positionKey($vector['group'], $vector['by']));
}
['body' => $body, 'now' => $now, 'signature' => $signature] = $vectors['refresh'];
$same($signature, Refresh::sign($vectors['secret'], base64_decode($body), $now));

// An empty secret is refused.
foreach (['', ' ', false, null, [], ['fake', '']] as $secret) {
    $throws('the secret is empty', fn () => new Handlers($secret, new PDO('sqlite::memory:')));
}

// A late event runs only `each`, and an unclear order is refused.
[$webhooks] = $setUp();
$webhooks->each('shop', 'order.*', fn () => null, name: 'count');
$webhooks->latest('shop', 'order.*', $keep = fn () => null, name: 'keep');
$same(['count', 'keep'], Testing::deliver($webhooks, 'shop', 'order.paid', [], ['version' => 2])->ran);
$late = Testing::deliver($webhooks, 'shop', 'order.created', [], ['version' => 1]);
$same([['count'], ['keep']], [$late->ran, $late->late]);
$same([], Testing::deliver($webhooks, 'shop', 'orderly', [])->ran);
$throws('need a group', fn () => $webhooks->latest('shop', 'b', fn () => 1));
$throws('are named "keep"', fn () => $webhooks->latest('shop', 'b', $keep, group: 'other', name: 'keep'));
$webhooks->latest('other', 'a', $keep, group: 'one');
$throws('both need a `by`', fn () => $webhooks->latest('other', 'b', $keep, group: 'one', by: fn () => 1));

// An own key keeps the order of each entity.
[$webhooks] = $setUp();
$webhooks->latest('shop', '*', $keep, by: fn () => 'user', name: 'keep');
foreach ([['a', 2, []], ['b', 1, []], ['a', 1, ['keep']]] as [$entity, $version, $late]) {
    $same($late, Testing::deliver($webhooks, 'shop', 'set', [$entity, $version], compact('entity', 'version'))->late);
}

// A rollback in a handler is not retried, and a returned failure does not commit.
[$webhooks] = $setUp();
$webhooks->each('shop', 'undone', fn (Event $event, PDO $database) => $database->rollBack());
$webhooks->each('shop', 'failed', fn () => new Response(500));
$throws('later writes may be stored', fn () => Testing::deliver($webhooks, 'shop', 'undone', []));
$throws('returned the status 500', fn () => Testing::deliver($webhooks, 'shop', 'failed', []));

// A payload may have a byte order mark, and half of a surrogate pair.
$same(["\u{fffd}", "\u{1f600}", '\ud83d'], Protocol::parseJson("\u{feff}" . '["\ud83d", "\ud83d\ude00", "\\\\ud83d"]'));

// A duplicate is not prepared, and gets the stored response.
[$webhooks] = $setUp();
$calls = new ArrayObject();
$answer = fn (Event $event, PDO $database, int $number) => Response::json($number, 201);
$webhooks->each('shop', '*', $answer, prepare: fn () => $calls[] = count($calls) + 1);
foreach ([false, true] as $isDuplicate) {
    $outcome = Testing::deliver($webhooks, 'shop', 'paid', [], ['forward' => true]);
    $same([$isDuplicate, 201, 'MQ=='], [$outcome->duplicate, $outcome->response['status'], $outcome->response['body']]);
}
$same(1, count($calls));

// Only an unmarked `after` runs again.
[$webhooks] = $setUp();
$calls = new ArrayObject();
$webhooks->after('shop', '*', fn () => ($calls[] = 'flaky') && count($calls) > 1 or throw new Exception('not yet'));
$webhooks->after('shop', '*', fn () => $calls[] = 'steady', name: 'steady');
$throws('not yet', fn () => Testing::deliver($webhooks, 'shop', 'paid', []));
Testing::deliver($webhooks, 'shop', 'paid', []);
Testing::deliver($webhooks, 'shop', 'paid', []);
$same(['flaky', 'steady', 'flaky'], $calls->getArrayCopy());

// Handlers run in the transaction of a test, but a request refuses one.
[$webhooks, $database] = $setUp();
$webhooks->each('stripe', '*', fn (Event $event) => $event->type !== 'early' or throw new Wait('not yet'));
$receipts = fn () => $database->query('select count(*) from sekali_receipts')->fetchColumn();
$database->beginTransaction();
Testing::deliver($webhooks, 'stripe', 'paid', []);
$throws('not yet', fn () => Testing::deliver($webhooks, 'stripe', 'early', []));
$same(1, $receipts());
$same(true, str_contains($send($webhooks, 'one', ['source' => 'stripe'])['error']['message'], 'is already open'));
$database->rollBack();
$same(0, $receipts());

// The command prunes.
[, $database] = $setUp('command.db');
file_put_contents('hooks.php', '<?php return new Sekali\App\Handlers("fake", new PDO("sqlite:command.db"));');
foreach ([399, 401] as $days) {
    $database->exec("insert into sekali_receipts values ($days, '', unixepoch() - $days * 86400, '')");
}
$same('receipts deleted: 1', exec('vendor/bin/sekali-app prune hooks.php'));
$same('receipts deleted: 1', exec('vendor/bin/sekali-app prune hooks.php --days 1'));

require __DIR__ . '/options.php';
require __DIR__ . '/waiting.php';
require __DIR__ . '/tasks.php';
require __DIR__ . '/origins.php';
require __DIR__ . '/statements.php';
require __DIR__ . '/refresh.php';
