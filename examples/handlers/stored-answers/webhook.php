<?php

// Credits a payment once, and answers every copy of it with the balance that it led to.

declare(strict_types=1);

use Sekali\App\Event;
use Sekali\App\Handlers;

require_once __DIR__ . '/vendor/autoload.php';

$database = new PDO((string) getenv('DATABASE_DSN'));
$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), $database);

$webhooks->each('gateway', 'payment.succeeded', function (Event $event, PDO $db): array {
    /** @var array{payment: string, customer: string, amount: int} $payment */
    $payment = $event->payload;
    // Two events can report one payment, so it is recorded under its own id.
    $recorded = $db->prepare('insert into payments values (?) on duplicate key update id = id');
    $recorded->execute([$payment['payment']]);
    if ($recorded->rowCount() === 1) {
        $db->prepare('insert into balances values (?, ?) on duplicate key update amount = amount + values(amount)')
            ->execute([$payment['customer'], $payment['amount']]);
    }
    $balance = $db->prepare('select amount from balances where customer = ?');
    $balance->execute([$payment['customer']]);
    return ['status' => 'success', 'balance' => $balance->fetchColumn()];
}, name: 'credit');

if (PHP_SAPI === 'cli') {
    $database->exec('create table if not exists balances (customer varbinary(64) primary key, amount bigint not null)');
    $database->exec('create table if not exists payments (id varbinary(64) primary key)');
    $webhooks->migrate();
} else {
    $webhooks->serve();
}
