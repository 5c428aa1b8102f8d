<?php

// A part of handlers.php: `waited`, and `prepare` together with `lock`.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Testing;

// `waited` is in seconds, and zero if the head lacks it.
[$webhooks] = $setUp();
$log = new ArrayObject();
$webhooks->each('shop', '*', fn (Event $event) => $log[] = $event->waited);
$send($webhooks, 'one');
$send($webhooks, 'two', ['waited_ms' => 1500]);
Testing::deliver($webhooks, 'shop', 'paid', [1]);
Testing::deliver($webhooks, 'shop', 'paid', [2], ['waited' => 3600]);
Testing::deliver($webhooks, 'shop', 'paid', [3], ['waited' => 0.25]);
$same([0.0, 1.5, 0.0, 3600.0, 0.25], $log->getArrayCopy());

// Sends the event "slow". During each run of its `prepare`, the next of `$others` is handled.
// Returns the answer, and what each handler saved: its event, and the number of the `prepare` whose
// result it got.
$overtake = function (array $others, array $earlier = [], array $fields = []) use ($setUp, $send): array {
    [$webhooks] = $setUp();
    [$saved, $count, $isNested] = [new ArrayObject(), 0, false];
    $prepare = function () use ($webhooks, $send, &$others, &$count, &$isNested): int {
        $number = ++$count;
        if (!$isNested && $others !== []) {
            $isNested = true;
            [$id, $owner] = array_shift($others);
            $send($webhooks, $id, [], [$owner]);
            $isNested = false;
        }
        return $number;
    };
    $save = fn (Event $event, PDO $database, int $number) => $saved[] = "$event->id $number";
    $webhooks->each('shop', 'paid', $save, $prepare, 'save', lock: fn (Event $event) => $event->payload[0]);
    $webhooks->each('shop', 'earlier', fn () => null, lock: fn () => 'ann');
    foreach ($earlier as $id) {
        $send($webhooks, $id, ['type' => 'earlier']);
    }
    return [$send($webhooks, 'slow', $fields, ['ann']), $saved->getArrayCopy()];
};

// The lock's row is either new, or left by an earlier event.
foreach ([[], ['earlier']] as $earlier) {
    // Another key does not matter. After a commit under the same key, `prepare` runs again.
    $same(['other 2', 'slow 1'], $overtake([['other', 'bob']], $earlier)[1]);
    $same(['other 2', 'slow 3'], $overtake([['other', 'ann']], $earlier)[1]);
    $same(['other 2', 'slow 3'], $overtake([['other', 'ann']], $earlier, ['action' => 'rollback'])[1]);

    // The second time, the event waits, and no handler is to blame.
    [$answer, $saved] = $overtake([['other', 'ann'], ['third', 'ann']], $earlier);
    $message = 'other events with the same lock kept committing while prepare of save ran';
    $same(['wait', ['other 2', 'third 4']], [$answer['result'], $saved]);
    $same([null, $message], $pick($answer['error'], 'handler', 'message'));

    // If a twin has committed, the event is a duplicate.
    [$answer, $saved] = $overtake([['slow', 'ann']], $earlier);
    $same(['done', true, ['slow 2']], [...$pick($answer, 'result', 'duplicate'), $saved]);
    [$answer, $saved] = $overtake([['other', 'ann'], ['slow', 'ann']], $earlier);
    $same(['done', true, ['other 2', 'slow 4']], [...$pick($answer, 'result', 'duplicate'), $saved]);
}

// The lock of a handler without `prepare` is not watched.
[$webhooks] = $setUp();
$log = new ArrayObject();
$prepare = fn () => $log[] = $send($webhooks, 'other ' . count($log), ['type' => 'sent'])['result'];
$webhooks->each('shop', 'paid', fn () => null, prepare: $prepare);
$webhooks->each('shop', '*', fn () => null, lock: fn () => 'ann');
$same(['done', ['done']], [$send($webhooks, 'slow')['result'], $log->getArrayCopy()]);
