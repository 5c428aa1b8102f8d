<?php

// A part of handlers.php: calls of tasks.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;
use Sekali\App\Testing;

// Calls run in order, each with its own key.
// Only one that has failed runs again, and pruning keeps it.
[$webhooks, $database] = $setUp();
$log = new ArrayObject();
$mail = $webhooks->task('mail', function (Event $event, mixed $text) use ($log): void {
    $text !== 'flaky' || $event->attempt > 1 or throw new Exception('not yet');
    $log[$event->key] = $text;
});
$webhooks->each('shop', '*', function (Event $event, PDO $database) use ($mail): void {
    $database->exec('savepoint mine');
    $event->after($mail, 'undone');
    $database->exec('rollback to mine');
    foreach (['flaky', 1.0, ['é' => [PHP_INT_MAX, null]], 'last'] as $text) {
        $event->after($mail, $text);
    }
    serialize($event);
}, name: 'pay');
$answer = $send($webhooks, 'one');
$same(['failed', ['pay'], ['mail', 'mail', 'mail']], $pick($answer, 'result', 'ran', 'tasks'));
$same('mail', $answer['error']['handler']);
$same([1.0, ['é' => [PHP_INT_MAX, null]], 'last'], array_values($log->getArrayCopy()));
$same(['mail'], $send($webhooks, 'one', ['action' => 'inspect'])['pending']);
$database->exec('update sekali_receipts set created_at = 0');
$same(4, $webhooks->prune());
$bare = new Handlers('fake-app-secret-for-tests', $database);
$same(true, str_starts_with($send($bare, 'one')['error']['message'], 'no task is named "mail"'));
$bare->task('mail', fn (Event $event, string $text) => $log[$event->key] = $text);
$same(['done', ['mail']], $pick($send($bare, 'one'), 'result', 'tasks'));
$id = substr(hash('sha256', 'one'), 0, 40) . 't';
$id .= strtr(substr(hash('sha256', "pay\nmail\n1"), 0, 23), 'abcdef', '012345');
$same('flaky', $log[$id]);
$same([[$id, '', 0, '{}']], $database->query('select * from sekali_receipts')->fetchAll(PDO::FETCH_NUM));

// A resend for `latest` repeats no call, and a forced replay does.
[$webhooks] = $setUp();
$webhooks->task('mail', fn () => null);
$webhooks->latest('shop', '*', fn (Event $event) => $event->after('mail'), name: 'keep');
$again = ['first_key' => hash('sha256', 'one')];
$same(['mail'], $send($webhooks, 'one')['tasks']);
$same([['keep'], []], $pick($send($webhooks, 'resend', $again + ['latest_only' => true]), 'ran', 'tasks'));
$same(['mail'], $send($webhooks, 'forced', $again)['tasks']);

// A wrong call is refused at once, and leaves no row.
$wrong = [
    ['no task is named "mial"', fn (Event $event) => $event->after('mial', 1)],
    ['needs 1 after the event', fn (Event $event) => $event->after('mail')],
    ['by position', fn (Event $event) => $event->after('mail', text: 1)],
    ['later writes may be stored', fn (Event $event, PDO $db) => $db->rollBack() && $event->after('mail', 1)],
];
foreach ([new DateTime(), [new stdClass()], NAN, "\xff", STDIN] as $value) {
    $wrong[] = ['cannot be stored as JSON', fn (Event $event) => $event->after('mail', $value)];
}
foreach ($wrong as [$text, $handler]) {
    [$webhooks, $database] = $setUp();
    $webhooks->task('mail', fn (Event $event, mixed $text) => [$event, $text]);
    $webhooks->each('shop', '*', $handler);
    $throws($text, fn () => Testing::deliver($webhooks, 'shop', 'paid', []));
    $same(0, $database->query('select count(*) from sekali_receipts')->fetchColumn());
}
$throws('two tasks are named "mail"', fn () => $webhooks->task('mail', fn () => null));

// Only a handler in the transaction may call a task.
[$webhooks] = $setUp();
$webhooks->task('again', $call = fn (Event $event) => $event->after('again'));
$webhooks->each('shop', 'prepare', fn () => null, prepare: $call);
$webhooks->each('shop', 'task', $call);
$webhooks->after('shop', 'after', $call);
foreach (['prepare', 'task', 'after'] as $type) {
    $throws("needs the event's transaction", fn () => Testing::deliver($webhooks, 'shop', $type, []));
}

// The command lists and drops leftovers. It shows no argument, and no control character.
[$webhooks] = $setUp('tasks.db');
file_put_contents('tasks-hooks.php', '<?php return new Sekali\App\Handlers("fake", new PDO("sqlite:tasks.db"));');
$webhooks->task('send mail', fn () => throw new Exception('never'));
$webhooks->each('shop', '*', fn (Event $event) => $event->after('send mail', 'private'));
foreach (["one\e[2J\n", 'two', 'three'] as $id) {
    $send($webhooks, $id);
}
$command = fn (string $options = '') => shell_exec("vendor/bin/sekali-app tasks tasks-hooks.php $options 2>&1");
$same(1, preg_match('/^(\w{64})\tsend mail\tshop\tone\\\\033\[2J\\\\n\t\d+[sm]$/m', $command(), $row));
$same("calls dropped: 1\n", $command("--drop $row[1]"));
$same("no pending call has the id or the task \"mail\"\n", $command('--drop mail'));
$same("calls dropped: 2\n", $command("--drop='send mail'"));
$same("no call is pending\n", $command());
$same(['done', []], $pick($send($webhooks, 'two'), 'result', 'tasks'));
