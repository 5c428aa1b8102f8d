<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** A database layer that reports the statements of all its connections to the `Scope`. */
interface Watched
{
    /** Installs the hooks that are missing. */
    public function watch(): void;

    /** Throws the reason if the hooks would miss a write. */
    public function checkHooks(): void;

    /** Returns whether one of its connections is that of the event's transaction. */
    public function isOwn(object $connection): bool;
}
