<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use PDOException;
use RuntimeException;
use Sekali\App\Event;
use Sekali\App\Outcome;
use Sekali\App\Response;
use Sekali\App\Wait;

/**
 * The work in an event's transaction: its locks, receipt, positions, handlers and calls.
 * Each try has its own.
 */
final class Transaction
{
    public bool $hasLocks = false;
    private readonly Receipts $receipts;
    private readonly Positions $positions;
    private readonly string $token;
    private readonly Outcome $outcome;
    private readonly Changes $changes;
    /** @var list<array{string, string}> The handler and the task of each call so far. */
    private array $calls = [];

    public function __construct(
        private readonly Store $store,
        private readonly Settings $settings,
        private readonly Plan $plan,
        private readonly Head $head,
        private readonly Event $event,
        private readonly Report $report,
    ) {
        $this->receipts = new Receipts($store);
        $this->positions = new Positions($store);
        $this->token = bin2hex(random_bytes(16));
        $this->outcome = new Outcome();
        $this->changes = new Changes();
    }

    /**
     * @param array<string, list<mixed>> $prepared
     * @param array<string, string> $seenTokens the tokens that the watched locks had before `prepare`
     */
    public function apply(array $prepared, array $seenTokens): Outcome
    {
        $this->lock($seenTokens);
        $this->hasLocks = true;
        $outcome = $this->head->action === Action::Only ? $this->runMissed($prepared) : $this->runOnce($prepared);
        $this->report->hasReachedTables = true;
        return $this->head->action === Action::Rollback ? throw new Rehearsed($outcome) : $outcome;
    }

    /**
     * Returns ids in the order in which every event takes them, so that two events cannot wait for
     * each other.
     *
     * @param array<string> $ids
     * @return list<string>
     */
    private static function sorted(array $ids): array
    {
        $ids = array_values(array_unique($ids));
        sort($ids, SORT_STRING);
        return $ids;
    }

    /** @param array<string, string> $seenTokens */
    private function lock(array $seenTokens): void
    {
        try {
            foreach (self::sorted($this->plan->locks) as $id) {
                $watcher = $this->plan->watchedLocks[$id] ?? null;
                if ($id === $this->plan->defaultLock) {
                    $this->positions->lockByDefault($id);
                } elseif ($watcher === null) {
                    $this->positions->lock($id, $this->token);
                } elseif (!$this->positions->lockIfUnchanged($id, $this->token, $seenTokens[$id] ?? '')) {
                    throw new Overtaken($watcher);
                }
            }
        } catch (PDOException $error) {
            // One busy key must not pause the destination.
            $this->report->hasReachedTables = $this->report->hasReachedTables || Store::isContention($error);
            throw $error;
        }
    }

    /** @param array<string, list<mixed>> $prepared */
    private function runOnce(array $prepared): Outcome
    {
        $key = $this->event->key;
        if (!$this->receipts->open($key, $this->token)) {
            return $this->receipts->read($key) ?? throw new PartlyCommitted($key);
        }
        ['first_key' => $firstKey, 'once_key' => $onceKey, 'latest_only' => $isLatestOnly] = $this->head->fields;
        if ($firstKey !== null) {
            // An event that is sent again for its order must have run before.
            // A forced replay may be its first run.
            $isLatestOnly ? $this->awaitFirstRun($firstKey) : $this->receipts->mark($firstKey);
        }
        if ($this->settings->onceTable !== null && $onceKey !== null) {
            $this->outcome->duplicate = $this->receipts->wasForwarded($this->settings->onceTable, $onceKey);
        }
        $this->runHandlers($prepared);
        // First, because only its error explains a transaction that a handler has ended.
        $this->receipts->close($key, $this->token, $this->outcome);
        if ($firstKey !== null && !$isLatestOnly) {
            $this->extendFirstRun($firstKey);
        }
        return $this->outcome;
    }

    /**
     * Runs the plan's one handler if the receipt names only others.
     *
     * @param array<string, list<mixed>> $prepared
     */
    private function runMissed(array $prepared): Outcome
    {
        $stored = $this->receipts->claim($this->event->key, $this->token) ?? new Outcome();
        $known = [...$stored->ran, ...$stored->late];
        if ($known === [] || in_array($this->head->handler, $known, true)) {
            return $stored;
        }
        // If the handler commits a part of its work, this receipt stays empty, and stops the next
        // try.
        $ownKey = hash('sha256', "{$this->event->key}\nonly\n{$this->head->handler}");
        if (!$this->receipts->open($ownKey, $this->token)) {
            return $this->receipts->read($ownKey) ?? throw new PartlyCommitted($ownKey);
        }
        $this->runHandlers($prepared);
        $this->receipts->close($ownKey, $this->token, $this->outcome);
        $this->receipts->extend($this->event->key, $this->token, $stored, $this->outcome);
        return $this->outcome;
    }

    private function awaitFirstRun(string $firstKey): void
    {
        if ($this->head->action === null && !$this->receipts->exists($firstKey)) {
            throw new Wait('its order has changed, but its handlers have not run yet');
        }
    }

    /** Otherwise a replay for one handler would run it again after a forced replay has. */
    private function extendFirstRun(string $firstKey): void
    {
        try {
            $first = $this->receipts->claim($firstKey, $this->token);
        } catch (PartlyCommitted) {
            // That receipt names no handler.
            return;
        }
        $this->receipts->extend($firstKey, $this->token, $first ?? new Outcome(), $this->outcome);
    }

    /** @param array<string, list<mixed>> $prepared */
    private function runHandlers(array $prepared): void
    {
        [$this->report->hasReachedTables, $this->report->mayHaveCalls] = [true, $this->head->mayHaveEarlierCalls()];
        $late = array_filter(self::sorted($this->plan->positions), fn (string $id): bool => !$this->advance($id));
        foreach ($this->outcome->duplicate ? [] : $this->plan->inside as $handler) {
            if (in_array($this->plan->positions[$handler->name] ?? null, $late, true)) {
                $this->outcome->late[] = $handler->name;
                continue;
            }
            $this->run($handler, $prepared[$handler->name]);
        }
        $this->outcome->response ??= $this->changes->toResponse();
    }

    private function advance(string $id): bool
    {
        $order = $this->head->fields['order'];
        $hasOwnKey = fn (Handler $one): bool => $one->by !== null && $this->plan->positions[$one->name] === $id;
        // A position remembers one entity.
        // Times need not agree with versions, so each entity gets a position too.
        $isOwnKey = $this->event->version !== null && array_filter($this->plan->inside, $hasOwnKey) !== [];
        $ofEntity = hash('sha256', "$id\n{$order['entity']}");
        return (!$isOwnKey || $this->positions->advance($ofEntity, $this->token, $order))
            && $this->positions->advance($id, $this->token, $order);
    }

    /** @param list<mixed> $prepared */
    private function run(Handler $handler, array $prepared): void
    {
        $this->report->running = $handler->name;
        $database = $this->store->database;
        $scope = new Scope(
            $handler->name,
            $this->event,
            fn (string $task, array $arguments) => $this->addCall($handler->name, $task, $arguments),
            $this->report,
            $database instanceof Watched ? $database : null,
        );
        $arguments = [$this->event, $database->forHandlers(), ...$prepared];
        /** @var mixed $value */
        $value = $database->toResponse($scope->run(static fn (): mixed => ($handler->run)(...$arguments)));
        $this->takeResult($handler, $value);
        $this->outcome->ran[] = $handler->name;
        $this->report->running = null;
    }

    private function takeResult(Handler $handler, mixed $value): void
    {
        $wantsResponse = $this->head->fields['wants_response'] && !$this->head->isState();
        if ($value instanceof Response && $value->status >= ($wantsResponse ? 500 : 400)) {
            throw new RuntimeException("it returned the status $value->status; to fail, throw an exception");
        }
        if ($value !== null && $wantsResponse) {
            $this->outcome->response = Protocol::writeResponse($value);
        }
        $this->changes->take($this->head, $handler, $value);
    }

    /**
     * Writes the row at once, so that a savepoint can take it back.
     *
     * @param array<mixed> $arguments
     */
    private function addCall(string $handler, string $task, array $arguments): void
    {
        if ($this->head->action === Action::Import) {
            return;
        }
        $json = $this->settings->tasks->writeCall($this->event, $task, $arguments, count($this->calls));
        $id = Calls::makeId($this->head, $handler, $task, count(array_keys($this->calls, [$handler, $task], true)));
        (new Calls($this->store))->add($id, $json, $this->event->key, $this->token);
        $this->calls[] = [$handler, $task];
        $this->report->mayHaveCalls = true;
    }
}
