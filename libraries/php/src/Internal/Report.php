<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** What a request has come to know besides its outcome. It outlasts a rollback and an error. */
final class Report
{
    /** The handler or task that is to blame for an error. */
    public ?string $running = null;
    public bool $hasReachedTables = false;
    /** Whether a write to another connection fails the event. */
    public bool $isStrict = true;
    /**
     * False if the handlers have just run and called no task, and no earlier request can have left
     * a call.
     */
    public bool $mayHaveCalls = true;
    /** @var array<'beside'|'outside'|'pending'|'withheld', list<string>> Fields of the answer. */
    public array $lists = [];

    /** @param 'beside'|'outside' $list */
    public function note(string $list, string $handler): void
    {
        $this->lists[$list] = array_values(array_unique([...$this->lists[$list] ?? [], $handler]));
    }
}
