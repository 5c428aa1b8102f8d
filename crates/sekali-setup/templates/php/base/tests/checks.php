<?php

declare(strict_types=1);

namespace Tests;

use RuntimeException;
use Throwable;

function assertSame(mixed $expected, mixed $found): void
{
    if ($expected !== $found) {
        throw new RuntimeException('expected ' . var_export($expected, true) . ', found ' . var_export($found, true));
    }
}

function assertThrows(string $class, callable $work): void
{
    try {
        $work();
    } catch (Throwable $error) {
        assertSame($class, $error::class);
        return;
    }
    throw new RuntimeException("expected $class");
}
