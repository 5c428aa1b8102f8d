<?php

// A part of laravel.php: classes as handlers, in an application with the library's service
// provider.

declare(strict_types=1);

use App\Webhooks\AddCredits;
use App\Webhooks\Billing;
use App\Webhooks\Notify;
use Illuminate\Config\Repository;
use Illuminate\Database\DatabaseServiceProvider;
use Illuminate\Foundation\Application;
use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Laravel\ServiceProvider;
use Sekali\App\Testing;

foreach (glob(__DIR__ . '/classes/*.php') as $file) {
    require $file;
}
mkdir('shop/routes', recursive: true);
file_put_contents('shop/routes/sekali.php', <<<'PHP'
    <?php
    $webhooks->each('shop', 'paid', App\Webhooks\AddCredits::class);
    PHP);

$app = new Application('shop');
$app->instance('config', new Repository([
    'database' => ['default' => 'main', 'connections' => ['main' => ['url' => strtok(getenv('DATABASE_URL'), '?')]]],
    'sekali' => ['secret' => 'fake-app-secret-for-tests'],
]));
$app->register(DatabaseServiceProvider::class);
$app->register(ServiceProvider::class);
$app->instance(ArrayObject::class, $log = new ArrayObject());

// A class is built for each event that it handles, and not for its registration, another type or a
// duplicate.
$webhooks = $app->make(Handlers::class);
$send($webhooks, 'class 0', ['type' => 'sent']);
$same([], $log->getArrayCopy());
$same(true, $send($webhooks, 'class 0', ['type' => 'sent', 'wants_handlers' => true])['strict']);
foreach (['class 1', 'class 1', 'class 2'] as $id) {
    $same(['done', ['AddCredits'], 1], [...$pick($send($webhooks, $id), 'result', 'ran'), $rows($id)]);
}
$same(['built', 'built'], $log->exchangeArray([]));

// A class that is registered twice is one handler.
$webhooks->each('shop', '*', AddCredits::class);
$same([['AddCredits'], 1], [$send($webhooks, 'class 3')['ran'], $rows('class 3')]);
$throws('are named "AddCredits"', fn () => $webhooks->each('shop', '*', Notify::class, name: 'AddCredits'));

// Every kind of handler, a task and the options can be classes.
$log->exchangeArray([]);
$webhooks = $app->make(Handlers::class);
$customer = [Billing::class, 'customer'];
$webhooks->task('notify', Notify::class);
$webhooks->latest('shop', 'set', [Billing::class, 'keep'], null, $customer, $customer, null, $customer, $customer);
$webhooks->each('shop', 'set', [Billing::class, 'ignore']);
$webhooks->after('shop', 'set', Notify::class, name: 'mail');
$outcome = Testing::deliver($webhooks, 'shop', 'set', ['ann'], ['id' => 'set']);
$same([['Billing::keep', 'Billing::ignore', 'mail'], ['notify']], [$outcome->ran, $outcome->tasks]);
$same(['ann at level 1', 'task of set', 'after of set'], $log->exchangeArray([]));

// The arguments of a task are counted from its method.
$webhooks->task('keep', [Billing::class, 'keep']);
$webhooks->each('shop', 'short', fn (Event $event) => $event->after('keep'));
$throws('needs 2 after the event', fn () => Testing::deliver($webhooks, 'shop', 'short', []));

// What cannot be called is refused at once.
$refused = [
    'no class or function is named "App\Missing"' => 'App\Missing',
    'no class or function is named "Missing"' => ['Missing', 'keep'],
    'Billing cannot be called; give it a public method handle or __invoke' => Billing::class,
    'give it a public method missing' => [Billing::class, 'missing'],
    'give it a public method hidden' => [Billing::class, 'hidden'],
    'this array cannot be called' => [Billing::class],
    'a function that returns' => [Billing::class, 'later'],
];
foreach ($refused as $message => $target) {
    $throws($message, fn () => $webhooks->each('shop', 'wrong', $target));
    $throws($message, fn () => $webhooks->task('wrong', $target));
}
$throws('no class or function', fn () => $webhooks->each('shop', 'wrong', Notify::class, when: ''));

// The container's bindings apply. If it cannot build a class, that handler fails.
$app->when(AddCredits::class)->needs(ArrayObject::class)->give(Countable::class);
$answer = $send($app->make(Handlers::class), 'class 4');
$same(['failed', 'AddCredits', 0], [$answer['result'], $answer['error']['handler'], $rows('class 4')]);
$same(true, str_starts_with($answer['error']['message'], 'Target [Countable] is not instantiable'));
$app->bind(Notify::class, fn () => new stdClass());
$webhooks->each('shop', 'bound', Notify::class);
$throws('has no public method __invoke', fn () => Testing::deliver($webhooks, 'shop', 'bound', []));
