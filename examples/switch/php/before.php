<?php

// A handler on MySQL that stores its answers, called by the provider: php -S 127.0.0.1:8001 php/before.php

declare(strict_types=1);

// With display_errors, PHP would answer an uncaught exception with 200.
http_response_code(500);

$secret = getenv('GATEWAY_WEBHOOK_SECRET') ?: throw new LogicException('set GATEWAY_WEBHOOK_SECRET');
$body = (string) file_get_contents('php://input');
if (!hash_equals(hash_hmac('sha256', $body, $secret), $_SERVER['HTTP_X_SIGNATURE'] ?? '')) {
    http_response_code(401);
    exit;
}

$event = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
$database = new PDO((string) getenv('DATABASE_DSN'));
$database->beginTransaction();
$database->prepare(
    "insert into webhook_idempotency_keys (idempotency_key, event_type, status) values (?, ?, 'processing')
    on duplicate key update status = status"
)->execute([$event['id'], $event['type']]);
$stored = $database->prepare(
    "select response_body from webhook_idempotency_keys where idempotency_key = ? and status = 'completed'"
);
$stored->execute([$event['id']]);
$answer = $stored->fetchColumn();
if ($answer === false) {
    $database->prepare('insert into ledger (event_id) values (?)')->execute([$event['id']]);
    $answer = json_encode(['received' => $event['id']]);
    $database->prepare(
        "update webhook_idempotency_keys set status = 'completed', response_code = 200, response_body = ?
        where idempotency_key = ?"
    )->execute([$answer, $event['id']]);
}
$database->commit();

http_response_code(200);
header('Content-Type: application/json');
echo $answer;
