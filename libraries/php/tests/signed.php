<?php

// Returns a function that returns the signature and the body of a request from Sekali.

declare(strict_types=1);

return static function (string $id, array $fields = [], array $payload = []): array {
    $head = $fields + [
        'sekali' => isset($fields['action']) ? 2 : 1,
        'destination' => 'app',
        'key' => hash('sha256', $id),
        'first_key' => null,
        'once_key' => null,
        'latest_only' => false,
        'wants_response' => false,
        'source' => 'shop',
        'tenant' => '',
        'id' => $id,
        'type' => 'paid',
        'entity_type' => '',
        'entity' => 'order',
        'version' => null,
        'time' => null,
        'received_at' => '2026-01-01T00:00:00.000000Z',
        'attempt' => 1,
        'headers' => [],
        'order' => ['entity' => 'order', 'position' => '1', 'time' => '1'],
    ];
    [$now, $body] = [time(), json_encode($head) . "\n" . json_encode($payload)];
    $signature = "t=$now,v1=" . hash_hmac('sha256', "sekali-app-v1\n$now\n$body", 'fake-app-secret-for-tests');
    return [$signature, $body];
};
