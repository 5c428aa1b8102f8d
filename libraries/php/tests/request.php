<?php

// Returns a function that sends a signed request to handlers, and returns their answer.

declare(strict_types=1);

use Sekali\App\Handlers;

return static function (Handlers $webhooks, string $id, array $fields = [], array $payload = []): array {
    [$signature, $body] = (require __DIR__ . '/signed.php')($id, $fields, $payload);
    $answer = json_decode($webhooks->answer($signature, $body, fn () => null)[1], true);
    foreach (array_diff_key($answer, ['error' => 0, 'response' => 0]) as $name => $value) {
        !is_array($value) || array_is_list($value) or throw new LogicException("$name is not a list");
    }
    return $answer;
};
