<?php

// Laravel's connection when it is lost, and when a commit fails. It needs a server's DATABASE_URL.

declare(strict_types=1);

use Illuminate\Database\Capsule\Manager;
use Illuminate\Database\Connection;
use Illuminate\Database\DatabaseTransactionsManager;
use Illuminate\Events\Dispatcher;
use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Laravel\LaravelDatabase;
use Sekali\App\Testing;

require '/usr/share/php/Illuminate/autoload.php';
require __DIR__ . '/vendor/autoload.php';
[$same, $throws, $pick] = require __DIR__ . '/assertions.php';
$send = require __DIR__ . '/request.php';

$callbacks = new DatabaseTransactionsManager();
$capsule = new Manager();
$capsule->setEventDispatcher(new Dispatcher());
$capsule->getContainer()->instance('db.transactions', $callbacks);
foreach (['main', 'other'] as $name) {
    $capsule->addConnection(['url' => strtok(getenv('DATABASE_URL'), '?')], $name);
}
[$main, $other] = [$capsule->getConnection('main'), $capsule->getConnection('other')];
$isPostgres = $main->getDriverName() === 'pgsql';
$other->statement('create table ledger (event varchar(64))');
$rows = fn (string $id) => $other->table('ledger')->where('event', $id)->count();
$write = fn (Event $event) => $main->table('ledger')->insert(['event' => $event->id]);
$loseConnection = function () use ($main, $other, $isPostgres): void {
    $id = $main->selectOne($isPostgres ? 'select pg_backend_pid() as id' : 'select connection_id() as id')->id;
    $other->unprepared($isPostgres ? "select pg_terminate_backend($id, 10000)" : "kill $id");
};
// As in a request, the handlers are new and the connection may be old.
$deliver = function (string $id, callable $handler) use ($main, $callbacks): void {
    $webhooks = new Handlers('fake-app-secret-for-tests', new LaravelDatabase($main, $callbacks));
    $webhooks->migrate();
    $webhooks->each('shop', '*', $handler);
    Testing::deliver($webhooks, 'shop', 'paid', [], ['id' => $id]);
};

// Laravel reconnects after a nested transaction has lost its connection.
// Later writes must not commit by themselves.
$catchesLoss = function (Event $event, Connection $database) use ($loseConnection, $write): void {
    try {
        $database->transaction(function () use ($database, $loseConnection): void {
            $loseConnection();
            $database->select('select 1');
        });
    } catch (Throwable) {
        $write($event);
    }
};
$throws('', fn () => $deliver('lost', $catchesLoss));
$same(0, $rows('lost'));
$deliver('lost', $write);
$same(1, $rows('lost'));

// A connection that was lost between two requests is replaced.
$loseConnection();
$deliver('idle', $write);
$same(1, $rows('idle'));

// The jobs of a failed commit do not run, not even with a later one.
$jobs = [];
$queues = function (Event $event, Connection $database) use (&$jobs, $write): void {
    $write($event);
    $database->afterCommit(function () use (&$jobs, $event): void {
        $jobs[] = $event->id;
    });
};
if ($isPostgres) {
    $other->statement('alter table ledger add unique (event) deferrable initially deferred');
    $throws('ledger_event_key', fn () => $deliver('twice', function (...$given) use ($queues): void {
        $queues(...$given);
        $queues(...$given);
    }));
    $same(0, $rows('twice'));
}
$deliver('queued', $queues);
$same(['queued'], $jobs);

require __DIR__ . '/strict.php';
require __DIR__ . '/classes.php';
