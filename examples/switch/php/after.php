<?php

// A handler behind Sekali, which stores the answers: php -S 127.0.0.1:8001 php/after.php

declare(strict_types=1);

// With display_errors, PHP would answer an uncaught exception with 200.
http_response_code(500);

require __DIR__ . '/once.php';

$body = (string) file_get_contents('php://input');
$key = Sekali\verify((string) getenv('APPLICATION_SECRET'), getallheaders(), $body);
if ($key === null) {
    http_response_code(401);
    exit;
}

$event = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
$database = new PDO((string) getenv('DATABASE_DSN'));
$database->beginTransaction();
if (Sekali\once($database, $key)) {
    $database->prepare('insert into ledger (event_id) values (?)')->execute([$event['id']]);
}
$database->commit();

http_response_code(200);
header('Content-Type: application/json');
echo json_encode(['received' => $event['id']]);
