<?php

// Returns a function that sends a signed request to handlers, and returns their answer.

declare(strict_types=1);

use Sekali\App\Handlers;

return static function (Handlers $webhooks, string $id, array $fields = [], array $payload = []): array {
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
    $answer = json_decode($webhooks->answer($signature, $body, fn () => null)[1], true);
    foreach (array_diff_key($answer, ['error' => 0, 'response' => 0]) as $name => $value) {
        !is_array($value) || array_is_list($value) or throw new LogicException("$name is not a list");
    }
    return $answer;
};
