<?php
// Credits each payment once, whatever comes twice: ACCOUNTS_SECRET=whsec_… php -S 127.0.0.1:8001 app.php
//
// The ledger is a file with a line for each payment, which is on the disk before it is answered. In a database, insert its id
// and the credit in one transaction.
declare(strict_types=1);

$path = getenv('ACCOUNTS_FILE') ?: 'accounts.jsonl';
$ledger = fopen($path, 'c+');
flock($ledger, LOCK_EX);
$text = (string) stream_get_contents($ledger);
// A line without an end was not answered: it comes again.
$whole = substr($text, 0, (int) strrpos("\n$text", "\n"));
$credits = array_map(fn (string $line) => json_decode($line, true), array_filter(explode("\n", $whole)));

if ($_SERVER['REQUEST_METHOD'] === 'GET') {
    exit((string) array_sum(array_column($credits, 'amount')));
}

$body = (string) file_get_contents('php://input');
$sent = $_SERVER['HTTP_WEBHOOK_TIMESTAMP'] ?? '0';
$signed = ($_SERVER['HTTP_WEBHOOK_ID'] ?? '') . ".$sent.$body";
$secret = base64_decode(substr((string) getenv('ACCOUNTS_SECRET'), strlen('whsec_')));
$expected = 'v1,' . base64_encode(hash_hmac('sha256', $signed, $secret, true));
$is_signed = hash_equals($expected, $_SERVER['HTTP_WEBHOOK_SIGNATURE'] ?? '');
if (!$is_signed || abs(time() - (int) $sent) >= 300) {
    http_response_code(401);
    exit('not from Sekali');
}

$event = json_decode($body, true, flags: JSON_THROW_ON_ERROR);
if (!in_array($event['payment'], array_column($credits, 'payment'), true)) {
    ftruncate($ledger, strlen($whole));
    fseek($ledger, strlen($whole));
    fwrite($ledger, json_encode($event) . "\n");
    fsync($ledger);
}
echo 'credited';
