<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Sekali\App\Event;
use Sekali\App\Outcome;
use Throwable;

/**
 * The handlers that want an event, and their keys.
 * It keeps their errors, which a duplicate need not report.
 */
final class Plan
{
    /** @var list<Handler> The `each` and `latest` handlers. */
    public array $inside = [];
    /** @var list<Handler> */
    public array $after = [];
    /** @var list<string> */
    public array $skipped = [];
    /** @var list<string> The handlers that `latest_only` leaves out. */
    public array $withheld = [];
    /** @var array<string, string> The position of each `latest` handler. */
    public array $positions = [];
    /** @var list<string> */
    public array $locks = [];
    /** @var array<string, string> The locks of handlers that have a `prepare`, each with the first such handler. */
    public array $watchedLocks = [];
    /**
     * The lock of the event's customer or entity, if a handler has no `lock` and no other takes
     * that one.
     */
    public ?string $defaultLock = null;
    /** @var array<Throwable> By name, what a handler's `when`, `by` or `lock` threw. */
    public array $errors = [];

    /** @param list<Handler> $matching */
    public function __construct(array $matching, private readonly Head $head, private readonly Event $event)
    {
        foreach ($matching as $handler) {
            if ($head->fields['latest_only'] && $handler->kind !== 'latest') {
                $this->withheld[] = $handler->name;
            } elseif ($head->action !== Action::Only || $handler->name === $head->handler) {
                $this->consider($handler);
            }
        }
        $this->addDefaultLock();
    }

    /**
     * Returns the `each` and `latest` handlers that an outcome does not name, if it names any.
     *
     * @return list<string>
     */
    public function findMissed(Outcome $outcome): array
    {
        $known = [...$outcome->ran, ...$outcome->late];
        return $known === [] ? [] : array_values(array_diff(array_column($this->inside, 'name'), $known));
    }

    private function consider(Handler $handler): void
    {
        try {
            if ($handler->when !== null && !($handler->when)($this->event)) {
                $this->skipped[] = $handler->name;
                return;
            }
            if ($this->head->action !== Action::Inspect) {
                $this->addKeys($handler);
            }
        } catch (Throwable $error) {
            $this->errors[$handler->name] = $error;
        }
        if ($handler->kind === 'after') {
            $this->after[] = $handler;
            return;
        }
        $this->inside[] = $handler;
    }

    private function addDefaultLock(): void
    {
        $key = $this->head->fields['customer'] ?? $this->event->entity ?? '';
        $id = hash('sha256', "lock\n$key");
        $isNeeded = array_filter($this->inside, static fn (Handler $one): bool => $one->lock === null) !== [];
        if ($key !== '' && $isNeeded && !in_array($id, $this->locks, true)) {
            $this->defaultLock = $id;
            $this->locks[] = $id;
        }
    }

    private function addKeys(Handler $handler): void
    {
        $position = $handler->positionKey($this->head, $this->event);
        if ($position !== null) {
            $this->positions[$handler->name] = $position;
        }
        $lock = $handler->lockId($this->event);
        if ($lock === null) {
            return;
        }
        $this->locks[] = $lock;
        if ($handler->prepare !== null) {
            $this->watchedLocks += [$lock => $handler->name];
        }
    }
}
