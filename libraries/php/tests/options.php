<?php

// A part of handlers.php: `when`, `lock`, and the requests of commands.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Testing;

// A skipped event leaves the order alone.
[$webhooks] = $setUp();
$isWanted = fn (Event $event) => $event->json['wanted'];
$webhooks->latest('shop', '*', fn () => null, name: 'keep', when: $isWanted);
$webhooks->after('shop', '*', fn () => null, name: 'notify', when: $isWanted);
$skipped = Testing::deliver($webhooks, 'shop', 'set', ['wanted' => false], ['version' => 2]);
$same([[], ['keep', 'notify']], [$skipped->ran, $skipped->skipped]);
$same(['keep', 'notify'], Testing::deliver($webhooks, 'shop', 'set', ['wanted' => true], ['version' => 1])->ran);

// A `when` that throws fails an event only if its handler has yet to run.
[$webhooks] = $setUp();
$breaks = fn (int $attempt) => fn (Event $event) => $event->attempt !== $attempt or throw new Exception('broken');
$webhooks->each('shop', '*', fn () => null, name: 'pay', when: $breaks(2));
$webhooks->after('shop', '*', fn (Event $event) => $event->attempt > 1 or throw new Exception(), when: $breaks(3));
$same('pay', $send($webhooks, 'one', ['attempt' => 2])['error']['handler']);
$same(['failed', ['pay']], $pick($send($webhooks, 'one'), 'result', 'ran'));
$same('broken', $send($webhooks, 'one', ['attempt' => 3])['error']['message']);
$same('done', $send($webhooks, 'one', ['attempt' => 2])['result']);
$same('done', $send($webhooks, 'one', ['attempt' => 3])['result']);

// Without Laravel, nothing builds a class.
$throws('only Laravel', fn () => $webhooks->each('shop', 'sent', [ArrayObject::class, 'append']));

// A lock's key is a string or an integer.
[$webhooks, $database] = $setUp();
$webhooks->each('shop', '*', fn () => null, lock: fn (Event $event) => $event->payload[0]);
foreach ([7, '7', null] as $key) {
    Testing::deliver($webhooks, 'shop', 'paid', [$key]);
}
$same([hash('sha256', "lock\n7")], $database->query('select id from sekali_positions')->fetchAll(PDO::FETCH_COLUMN));
foreach (['', false, 1.5, []] as $key) {
    $throws('`lock` returned', fn () => Testing::deliver($webhooks, 'shop', 'paid', [$key]));
}

// A new handler runs alone, once, and only for a receipt that names others.
[$webhooks, $database] = $setUp();
$log = new ArrayObject();
$receipt = fn (string $id) => $database
    ->query("select outcome from sekali_receipts where id = '" . hash('sha256', $id) . "'")->fetchColumn();
$webhooks->each('shop', '*', fn () => $log[] = 'pay', name: 'pay');
$send($webhooks, 'one', ['wants_response' => true]);
$send($webhooks, 'two');
$webhooks->task('mail', fn () => $log[] = 'mail');
$webhooks->each('shop', '*', fn (Event $event) => $event->after('mail'), prepare: fn () => 1, name: 'bonus');
$webhooks->after('shop', '*', fn () => $log[] = 'notify', name: 'notify');
$inspected = $send($webhooks, 'one', ['action' => 'inspect']);
$same([true, ['pay'], ['bonus'], []], $pick($inspected, 'duplicate', 'ran', 'missed', 'pending'));
$only = ['action' => 'only', 'handler' => 'bonus'];
$same([false, ['bonus'], ['mail']], $pick($send($webhooks, 'one', $only), 'duplicate', 'ran', 'tasks'));
$same([true, ['pay', 'bonus'], []], $pick($send($webhooks, 'one', $only), 'duplicate', 'ran', 'tasks'));
$response = '{"status":200,"content_type":"text\/plain; charset=utf-8","body":"cGF5"}';
$same("{\"ran\":[\"pay\",\"bonus\"],\"late\":[],\"response\":$response}", $receipt('one'));
foreach ([$only, ['action' => 'inspect']] as $fields) {
    $same(['done', [], false], [...$pick($send($webhooks, 'new', $fields), 'result', 'ran'), $receipt('new')]);
}
$same(['pay', 'pay', 'mail'], $log->getArrayCopy());

// After a forced replay, the new handler is no longer missed.
$send($webhooks, 'forced', ['first_key' => hash('sha256', 'two')]);
$same([true, []], $pick($send($webhooks, 'two', $only), 'duplicate', 'tasks'));
$send($webhooks, 'forced first', ['first_key' => hash('sha256', 'three')]);
$same([[], '{}'], [$send($webhooks, 'three', $only)['ran'], $receipt('three')]);

// A rollback request runs the handlers, and nothing after them.
$log->exchangeArray([]);
$same(['done', ['pay', 'bonus']], $pick($send($webhooks, 'new', ['action' => 'rollback']), 'result', 'ran'));
$same([['pay'], false], [$log->getArrayCopy(), $receipt('new')]);
$same('refused', $send($webhooks, 'new', ['action' => 'unheard of'])['result']);
$same('refused', $send($webhooks, 'new', ['sekali' => 2])['result']);

// The handlers are listed with any result. With PDO, `strict` has nothing to watch.
$webhooks = new Handlers('fake-app-secret-for-tests', new PDO('sqlite::memory:'), strict: true);
$webhooks->each('shop', array_filter(['', 'paid']), fn () => Handlers::outside(fn () => null), name: 'pay');
$listed = [['name' => 'pay', 'kind' => 'each', 'source' => 'shop', 'types' => ['paid']]];
$answer = $send($webhooks, 'one', ['wants_handlers' => true]);
$same(['unavailable', $listed, true], $pick($answer, 'result', 'handlers', 'strict'));
$webhooks->migrate();
$same(['done', ['pay']], $pick($send($webhooks, 'one'), 'result', 'outside'));
