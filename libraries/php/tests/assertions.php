<?php

declare(strict_types=1);

$same = static function (mixed $expected, mixed $found): void {
    $expected === $found or throw new LogicException(var_export(compact('expected', 'found'), true));
};
$throws = static function (string $text, callable $work): void {
    try {
        $work();
    } catch (Throwable $error) {
        str_contains($error->getMessage(), $text) or throw $error;
        return;
    }
    throw new LogicException("nothing threw: $text");
};
$pick = static fn (array $answer, string ...$names): array => array_map(fn ($name) => $answer[$name] ?? null, $names);

return [$same, $throws, $pick];
