<?php

// A part of handlers.php: the actions `import` and `latest`.

declare(strict_types=1);

use Sekali\App\Event;

[$webhooks, $database] = $setUp();
$log = new ArrayObject();
$option = fn () => $log[] = 'option';
$notify = fn () => null;
$webhooks->task('mail', function (Event $event) use ($log): void {
    $event->id !== 'flaky' || $event->attempt > 1 or throw new Exception('not yet');
    $log[] = "mail $event->id";
});
$webhooks->latest('shop', ['paid', 'changed'], fn (Event $event) => $event->after('mail'), name: 'keep');
$webhooks->each('shop', 'paid', fn () => null, name: 'pay', when: $option, lock: $option, prepare: $option);
foreach ([['paid', 'sent'], 'pa*'] as $types) {
    $webhooks->after('shop', $types, $notify, name: 'notify', when: $option);
}
// Events are ordered by their id.
$ask = function (string $id, array $fields = []) use ($send, $webhooks): array {
    $ofAction = ['latest_only' => true, 'key' => hash('sha256', "$id own"), 'first_key' => hash('sha256', $id)];
    $fields += isset($fields['action']) ? $ofAction : [];
    return $send($webhooks, $id, $fields + ['order' => ['entity' => 'order', 'position' => $id, 'time' => $id]]);
};

// An import runs only `latest` handlers, and drops their calls.
$same(['done', []], $pick($ask('probe', ['action' => 'import', 'type' => 'test']), 'result', 'ran'));
foreach ([false, true] as $isDuplicate) {
    $answer = $ask('b', ['action' => 'import']);
    $same(['done', $isDuplicate, ['keep']], $pick($answer, 'result', 'duplicate', 'ran'));
    $same(false, isset($answer['withheld']));
}
$same([], $log->getArrayCopy());
$same([hash('sha256', 'b own')], $database->query('select id from sekali_receipts')->fetchAll(PDO::FETCH_COLUMN));
$same([['pay', 'notify'], ['keep']], $pick($ask('a'), 'ran', 'late'));

// `latest` withholds the other handlers until an ordinary request.
$log->exchangeArray([]);
$fetched = ['headers' => ['sekali-origin' => 'fetch']];
$latest = ['action' => 'latest'] + $fetched;
foreach ([false, true] as $isDuplicate) {
    $same([$isDuplicate, ['keep'], ['pay', 'notify']], $pick($ask('c', $latest), 'duplicate', 'ran', 'withheld'));
}
$same(['mail c'], $log->getArrayCopy());
$same([['keep', 'pay', 'notify'], []], $pick($ask('c', $fetched), 'ran', 'tasks'));
$same(['done', ['notify']], $pick($ask('d', $latest + ['type' => 'sent']), 'result', 'withheld'));
foreach ([['type' => 'changed'], ['source' => 'other']] as $fields) {
    $same(false, isset($ask('e', $latest + $fields)['withheld']));
}

// An ordinary request runs the call that `latest` left.
$same('failed', $ask('flaky', $latest)['result']);
$ask('newer');
$same([['keep'], ['mail']], $pick($ask('flaky', $fetched + ['attempt' => 2]), 'late', 'tasks'));
