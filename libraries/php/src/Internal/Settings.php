<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use RuntimeException;
use Sekali\App\Database;

/** What all requests to one `Handlers` share, besides the handlers. */
final class Settings
{
    public function __construct(
        public readonly ?string $onceTable,
        private readonly ?bool $strict,
        public readonly Tasks $tasks,
    ) {
    }

    /**
     * Returns whether a write to another connection fails the event.
     * Throws if `strict` is true and the hooks do not work.
     */
    public function isStrictOn(Database $database): bool
    {
        if ($this->strict === false || !$database instanceof Watched) {
            return $this->strict ?? true;
        }
        try {
            $database->checkHooks();
            return true;
        } catch (RuntimeException $error) {
            // Without the hooks, a write is seen only after it has run. Failing the event then
            // would make every retry repeat it.
            return $this->strict === null ? false : throw $error;
        }
    }
}
