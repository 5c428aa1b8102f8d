<?php

// What a PHP handler behind Sekali needs. Copy this file.

declare(strict_types=1);

namespace Sekali;

use LogicException;
use PDO;

const TOLERANCE_SECONDS = 300;

/**
 * Returns the idempotency key if Sekali signed the request, and null otherwise.
 *
 * @param array<string, string> $headers as from getallheaders()
 */
function verify(string $secret, array $headers, string $body): ?string
{
    $signingKey = base64_decode(str_replace('whsec_', '', $secret), true);
    if (!$signingKey) {
        throw new LogicException('the secret is empty or not Base64');
    }
    $headers = array_change_key_case($headers);
    // webhook-id equals Idempotency-Key, and the signature covers it.
    $key = $headers['webhook-id'] ?? '';
    $time = $headers['webhook-timestamp'] ?? '';
    $expected = 'v1,' . base64_encode(hash_hmac('sha256', "$key.$time.$body", $signingKey, true));
    foreach (explode(' ', $headers['webhook-signature'] ?? '') as $signature) {
        if (hash_equals($expected, $signature) && abs(time() - (int) $time) <= TOLERANCE_SECONDS) {
            return $key;
        }
    }
    return null;
}

/** Stores the key, and returns whether it is new. A concurrent duplicate waits for the transaction. */
function once(PDO $transaction, string $key): bool
{
    // A silent error would look like a duplicate.
    if (!$transaction->inTransaction() || $transaction->getAttribute(PDO::ATTR_ERRMODE) !== PDO::ERRMODE_EXCEPTION) {
        throw new LogicException('once() needs an open transaction and PDO::ERRMODE_EXCEPTION');
    }
    // MySQL would truncate other keys, or ignore their case.
    if (!preg_match('/^[0-9a-f]{64}$/D', $key)) {
        throw new LogicException('set forward.idempotency_key = "scoped"');
    }
    $into = 'into webhook_once (idempotency_key) values (?)';
    $isMySql = $transaction->getAttribute(PDO::ATTR_DRIVER_NAME) === 'mysql';
    $insert = $transaction->prepare($isMySql ? "insert ignore $into" : "insert $into on conflict do nothing");
    $insert->execute([$key]);
    return $insert->rowCount() === 1;
}
