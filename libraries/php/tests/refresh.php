<?php

// A part of handlers.php: `refresh`, and the changes that a handler of a state returns.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\RefreshError;
use Sekali\App\Reject;
use Sekali\App\Testing;
use Sekali\App\Wait;

$pipes = [];
$sekali = proc_open([PHP_BINARY, __DIR__ . '/sekali.php'], [['pipe', 'r'], ['pipe', 'w']], $pipes);
$url = 'http://' . trim(fgets($pipes[1])) . '/base/';
stream_set_blocking($pipes[1], false);
$asked = fn () => array_values(array_filter(explode("\n", stream_get_contents($pipes[1]))));
$state = ['type' => 'sekali.customer', 'customer' => 'cus_1'];
$changesIn = fn (array $answer) => json_decode(base64_decode($answer['response']['body']));
$make = function (callable $handler, array $settings = []) use ($url): array {
    $settings += ['secret' => 'fake-app-secret-for-tests', 'database' => new PDO('sqlite::memory:'), 'url' => $url];
    $webhooks = new Handlers(...$settings);
    $webhooks->migrate();
    $webhooks->latest('shop', 'sekali.customer', $handler, name: 'derive');
    $receipts = fn () => $settings['database']->query('select count(*) from sekali_receipts')->fetchColumn();
    return [$webhooks, $receipts, $settings['database']];
};
$fails = function (string $problem, callable $work) use ($same): RefreshError {
    try {
        $work();
    } catch (RefreshError $error) {
        return str_contains($error->getMessage(), $problem) ? $error : throw $error;
    }
    $same($problem, 'no error');
};

// The state runs once, and its copy has the same changes.
$runs = 0;
$count = function () use (&$runs): array {
    return [3 => 'run ' . ++$runs];
};
[$webhooks] = $make($count, ['secret' => ['fake-newer-secret', 'fake-app-secret-for-tests'], 'destination' => 'app']);
$same(['run 1'], $webhooks->refresh('shop', 'cus_1', tenant: 'acct_1', timeout: 30));
$question = '{"source":"shop","customer":"cus_1","timeout_ms":30000,"tenant":"acct_1","destination":"app"}';
$same(["/base/refresh/shop $question", "/base/refresh/shop $question"], $asked());
$copy = $send($webhooks, 'cus_1', $state);
$same([true, ['run 1'], 1], [$copy['duplicate'], $changesIn($copy), $runs]);

// A state may have megabytes, and a proxy may send it in chunks.
[$webhooks] = $make(fn (Event $event) => [(string) strlen($event->payload['note'])]);
$same([[(string) (5 << 20)], ['0']], [$webhooks->refresh('shop', 'large'), $webhooks->refresh('shop', 'chunked')]);
$asked();

// Any other answer runs nothing.
[$webhooks, $receipts, $database] = $make(fn () => []);
$problems = [
    'down' => 'could not refresh down of shop: Sekali answered 502: the provider failed',
    'old' => 'upgrade Sekali',
    'moved' => 'answered 307',
    'unsigned' => 'it is not signed',
    'altered' => 'the signature is wrong',
    'broken' => 'Sekali cannot be reached',
    ...array_fill_keys(['other', 'event', 'source'], 'not the state of this customer'),
];
foreach ($problems as $customer => $problem) {
    $fails($problem, fn () => $webhooks->refresh('shop', $customer));
    $same([1, 0], [count($asked()), $receipts()]);
}

// A wrong call asks nothing.
$fails('`url` is not set', fn () => $make($count, ['url' => false])[0]->refresh('shop', 'cus_1'));
$fails('must begin with http', fn () => $make($count, ['url' => 'sekali:8686'])[0]->refresh('shop', 'cus_1'));
$fails("provider's id", fn () => $webhooks->refresh('shop', ''));
$fails('at most 60 seconds', fn () => $webhooks->refresh('shop', 'cus_1', timeout: 10_000));
$fails('no handler for sekali.customer', fn () => $webhooks->refresh('shoq', 'cus_1'));
$webhooks->each('shop', 'paid', fn () => Handlers::outside(fn () => $webhooks->refresh('shop', 'cus_1')));
$fails('in a handler', fn () => Testing::deliver($webhooks, 'shop', 'paid', []));
$database->beginTransaction();
$fails('in a transaction', fn () => $webhooks->refresh('shop', 'cus_1'));
$database->rollBack();
$same([], $asked());

// A failed handler leaves the work to the copy.
foreach ([new Wait('later'), new Reject('never'), new TypeError('price')] as $thrown) {
    [$failing, $receipts] = $make(fn () => throw $thrown);
    $error = $fails('derive threw ' . $thrown::class, fn () => $failing->refresh('shop', 'cus_1'));
    $same([$thrown, 0], [$error->getPrevious(), $receipts()]);
}

// The time limit ends an answer that trickles. Then Sekali is down.
$fails('did not answer within 0.3 s', fn () => $webhooks->refresh('shop', 'slow', timeout: 0.3));
proc_close($sekali);
$fails('Sekali cannot be reached', fn () => $webhooks->refresh('shop', 'cus_1'));

// Only a list of strings is reported.
foreach ([null, new stdClass(), ['email' => 'a@example.com'], [['id' => 1]], str_repeat('x', 70_000)] as $value) {
    foreach ([false, true] as $wantsResponse) {
        $answer = $send($make(fn () => $value)[0], 'one', $state + ['wants_response' => $wantsResponse]);
        $same(['done', null], $pick($answer, 'result', 'response'));
    }
}

// A long list is cut, and a preview stores nothing.
[$webhooks, $receipts] = $make(fn () => ["\xff", ...array_fill(0, 998, str_repeat('😀', 999))]);
$answer = $send($webhooks, 'one', $state + ['action' => 'rollback']);
$same(["\u{fffd}", ...array_fill(0, 48, str_repeat('😀', 200)), 'and 950 more'], $changesIn($answer));
$same(0, $receipts());

// `deliver` takes each state as a new read of its customer.
[$webhooks] = $make(fn (Event $event) => [$event->entity]);
$webhooks->each('shop', '*', fn () => ['a@example.com']);
for ($round = 0; $round < 2; $round++) {
    $outcome = Testing::deliver($webhooks, 'shop', 'sekali.customer', ['customer' => ['id' => 'cus_7']]);
    $same([false, ['cus_7']], [$outcome->duplicate, $outcome->changes]);
}
