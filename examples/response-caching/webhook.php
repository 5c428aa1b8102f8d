<?php
// The application behind Sekali: it is asked once for each event, and again with the same key only where its answer was
// lost. Any language will do; this one runs with `php -S 127.0.0.1:8000 -t examples/response-caching`.
declare(strict_types=1);

$body = file_get_contents('php://input');
$id = $_SERVER['HTTP_WEBHOOK_ID'] ?? '';
$time = $_SERVER['HTTP_WEBHOOK_TIMESTAMP'] ?? '';
$key = base64_decode(substr((string) getenv('APPLICATION_SECRET'), strlen('whsec_')));
$expected = 'v1,' . base64_encode(hash_hmac('sha256', "$id.$time.$body", $key, true));

header('Content-Type: application/json');
if (!hash_equals($expected, $_SERVER['HTTP_WEBHOOK_SIGNATURE'] ?? '')) {
    http_response_code(401);
    exit('{"error":"not from Sekali"}');
}

$event = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
if ($event['event'] === 'payment.succeeded') {
    // This only logs the request's key. To credit a balance, insert the payment's id into a table
    // with a unique key, and add in SQL in the same transaction.
    file_put_contents(getenv('LEDGER') ?: 'php://stderr', $_SERVER['HTTP_IDEMPOTENCY_KEY'] . "\n", FILE_APPEND);
}
echo json_encode(['status' => 'success', 'message' => "Event {$event['event']} processed"]);
