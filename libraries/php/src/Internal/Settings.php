<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** What all requests to one `Handlers` share, besides the handlers. */
final class Settings
{
    public function __construct(
        public readonly ?string $onceTable,
        public readonly bool $isStrict,
        public readonly Tasks $tasks,
    ) {
    }
}
