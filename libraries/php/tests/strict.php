<?php

// A part of laravel.php: writes to other connections, in one process that serves many requests.

declare(strict_types=1);

use Illuminate\Database\Connection;
use Illuminate\Database\Connectors\ConnectionFactory;
use Illuminate\Database\Events\QueryExecuted;
use Illuminate\Support\ConfigurationUrlParser;
use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Laravel\LaravelDatabase;

$manager = $capsule->getDatabaseManager();
$settings = (new ConfigurationUrlParser())->parseConfiguration(strtok(getenv('DATABASE_URL'), '?'));
$fresh = function (string $name) use ($capsule, $settings): Connection {
    $capsule->addConnection($settings, $name);
    return $capsule->getConnection($name);
};
$make = fn (?bool $strict, ?Connection $own = null) => new Handlers(
    'fake-app-secret-for-tests',
    new LaravelDatabase($own ?? $main, $callbacks, $manager),
    strict: $strict,
);
$ask = function (?bool $strict, string $id, callable $handler, array $fields = []) use ($make, $send): array {
    $webhooks = $make($strict);
    $webhooks->each('shop', '*', $handler, name: 'pay');
    return $send($webhooks, $id, $fields);
};
$insert = fn (Connection $connection, string $id) => $connection->table('ledger')->insert(['event' => $id]);

// A write is refused wherever its connection comes from, and fails the event even if the handler
// catches that.
$factory = new ConnectionFactory($capsule->getContainer());
$capsule->getContainer()->instance('db.factory', $factory);
$manager->extend('extended', fn () => $factory->make($settings, 'extended'));
$connections = [
    'open' => fn () => $other,
    'new' => fn () => $fresh('new'),
    'twin' => fn () => $manager->connection('main::write'),
    'extended' => fn () => $fresh('extended'),
    'made' => fn () => $capsule->getContainer()->make('db.factory')->make($settings),
];
foreach ($connections as $id => $connect) {
    $answer = $ask(null, $id, function (Event $event) use ($connect, $insert, $write): void {
        $write($event);
        try {
            $insert($connect(), "beside $event->id");
        } catch (Throwable) {
            return;
        }
    });
    $same(['failed', 'pay', 0, 0], [$answer['result'], $answer['error']['handler'], $rows($id), $rows("beside $id")]);
    $same(true, str_contains($answer['error']['message'], "is not in the event's transaction"));
}

// The event also fails for a driver that its handler has only just added.
$same('failed', $ask(true, 'escaped', function () use ($manager, $factory, $settings, $fresh, $insert): void {
    $manager->extend('escaped', fn () => $factory->make($settings, 'escaped'));
    $insert($fresh('escaped'), 'escaped');
})['result']);

// Reads are allowed, and so are writes before and after the handlers.
// A savepoint takes a call back.
$webhooks = $make(true);
$webhooks->task('note', fn (Event $event, string $text) => $insert($other, "$text of $event->id"));
$webhooks->after('shop', '*', fn () => $insert($other, 'after'));
$webhooks->each('shop', '*', function (Event $event, Connection $database) use ($rows, $insert, $other, $throws): void {
    $rows('any');
    $database->afterCommit(fn () => $insert($other, 'job'));
    $event->after('note', 'task');
    $undone = fn () => $event->after('note', 'undone') ?? throw new Exception('undo');
    $throws('undo', fn () => $database->transaction($undone));
}, prepare: fn () => $insert($other, 'prepare'), lock: fn () => 7);
$same('done', $send($webhooks, 'free')['result']);
$same([1, 1, 1, 1, 0], array_map($rows, ['prepare', 'job', 'task of free', 'after', 'undone of free']));

// With `strict: false` the write is reported, also if the event fails.
// So is `outside`, which needs another connection.
$answer = $ask(false, 'lax', fn () => $insert($other, 'lax') && $insert($other, 'lax too') && throw new Exception());
$same(['failed', ['pay'], 1], [$answer['result'], $answer['beside'], $rows('lax')]);
$answer = $ask(true, 'meant', fn () => $same(true, Handlers::outside(fn () => $insert($other, 'meant'))));
$same(['done', ['pay'], null, 1], [...$pick($answer, 'result', 'outside', 'beside'), $rows('meant')]);
$answer = $ask(false, 'own', fn (Event $event) => Handlers::outside(fn () => $write($event)));
$same([true, 0], [str_contains($answer['error']['message'], 'cannot be outside'), $rows('own')]);

// A rollback request runs no job, not even with the next commit, which also inherits no report.
$jobs = [];
$same(['done', ['pay']], $pick($ask(true, 'rehearsed', $queues, ['action' => 'rollback']), 'result', 'ran'));
$same(['done', null, null], $pick($ask(true, 'next', $queues), 'result', 'beside', 'outside'));
$same([['next'], 0], [$jobs, $rows('rehearsed')]);

// A later handler is added to the receipt, by a replay of it alone or by a forced one.
foreach (['next' => ['action' => 'only', 'handler' => 'bonus'], 'meant' => ['key' => 'forced']] as $id => $fields) {
    $webhooks = $make(true);
    $webhooks->each('shop', '*', fn () => $rows('any'), name: 'bonus');
    $same(['bonus'], $send($webhooks, $id, $fields + ['first_key' => hash('sha256', $id)])['ran']);
    $same(['pay', 'bonus'], $send($webhooks, $id, ['action' => 'inspect'])['ran']);
}

// Pruning keeps a pending call, and the one lock that has a token.
$webhooks = $make(true);
$webhooks->task('note', fn () => throw new Exception('not yet'));
$webhooks->each('shop', '*', fn (Event $event) => $event->after('note'));
$send($webhooks, 'stuck');
$other->update('update sekali_receipts set created_at = 0');
$webhooks->prune();
$same(['pending'], $other->table('sekali_receipts')->pluck('token')->all());
$same([hash('sha256', "lock\n7")], $other->table('sekali_positions')->pluck('id')->all());

// After all those requests, there is still one hook.
$extensions = fn () => (new ReflectionProperty($manager, 'extensions'))->getValue($manager);
$before = $extensions();
$ask(true, 'last', $write);
$same($before, $extensions());
$same(1, count((new ReflectionProperty($other, 'beforeExecutingCallbacks'))->getValue($other)));
$same(1, count($capsule->getEventDispatcher()->getListeners(QueryExecuted::class)));

// If the hook does not work, handlers are unavailable only with `strict: true`.
$deaf = new class ($fresh('deaf')->getPdo()) extends Connection {
    public function beforeExecuting(Closure $callback): self
    {
        return $this;
    }
};
$answer = $send($make(true, $deaf), 'deaf');
$same(['unavailable', true], [$answer['result'], str_contains($answer['error']['message'], 'beforeExecuting')]);
$deaf->setTransactionManager($callbacks);
$same('done', $send($make(false, $deaf), 'deaf')['result']);
$same(['done', false], $pick($send($make(null, $deaf), 'deaf', ['wants_handlers' => true]), 'result', 'strict'));
