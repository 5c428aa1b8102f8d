<?php

declare(strict_types=1);

namespace Sekali\App;

use InvalidArgumentException;

/** A forward's answer to the provider, if it is to be other than a 200. */
final class Response
{
    public function __construct(
        public readonly int $status,
        public readonly string $body = '',
        public readonly string $contentType = 'text/plain; charset=utf-8',
    ) {
        if ($status < 200 || $status > 599) {
            throw new InvalidArgumentException("$status is not the status of a response");
        }
    }

    public static function json(mixed $data, int $status = 200): self
    {
        return new self($status, json_encode($data, JSON_THROW_ON_ERROR), 'application/json');
    }
}
