<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Sekali\App\Event;
use Sekali\App\Outcome;
use Sekali\App\Wait;
use Throwable;

/**
 * Handles one request: what comes before the event's transaction, its retries, and what comes after
 * it.
 */
final class Run
{
    private const MAX_TRIES = 8;
    /**
     * How long an event keeps trying for its locks.
     * At REPEATABLE READ, each commit fails all that wait.
     */
    private const LOCK_SECONDS = 10;
    /**
     * How often a request runs `prepare`.
     * Each run may call a provider, so Sekali's backoff spaces further ones.
     */
    private const MAX_PREPARES = 2;

    public Outcome $outcome;
    public readonly Report $report;
    private readonly Receipts $receipts;
    private readonly Calls $calls;
    /** @var ?array{string, Throwable} The first task or `after` handler that failed. It does not hold up the others. */
    private ?array $failure = null;
    /** @var array<string, string> The tokens that the watched locks had before `prepare`. */
    private array $seenTokens = [];

    /** @param list<Handler> $matching */
    public function __construct(
        private readonly Store $store,
        private readonly Settings $settings,
        private readonly array $matching,
        private readonly Head $head,
        public readonly Event $event,
    ) {
        $this->outcome = new Outcome();
        $this->report = new Report();
        $this->receipts = new Receipts($store);
        $this->calls = new Calls($store);
    }

    public function finish(): Outcome
    {
        $this->report->isStrict = $this->settings->isStrictOn($this->store->database);
        $plan = new Plan($this->matching, $this->head, $this->event);
        $this->outcome->skipped = $plan->skipped;
        $this->outcome = $this->settle($plan);
        $this->outcome->skipped = $plan->skipped;
        $this->outcome->missed = $plan->findMissed($this->outcome);
        $this->followUp($plan);
        $this->report->running = $this->failure[0] ?? null;
        if ($this->failure !== null) {
            throw $this->failure[1];
        }
        if ($this->head->action === Action::Latest && $plan->withheld !== []) {
            $this->report->lists['withheld'] = $plan->withheld;
        }
        return $this->outcome;
    }

    /**
     * Returns the outcome of the `each` and `latest` handlers: the stored one, or that of running
     * them.
     *
     * `prepare` runs before the locks are taken, so its result may be out of date by then. Say
     * event 1 fetches the plan "basic", and the answer is slow. Event 2 fetches "pro" and commits,
     * which changes the lock's token. Event 1 finds the new token, rolls back, and fetches again.
     *
     * The other event may have been a twin of this one, so every round begins with the receipt.
     */
    private function settle(Plan $plan): Outcome
    {
        $handler = '';
        for ($round = 0; $round < self::MAX_PREPARES; $round++) {
            try {
                return $this->findSettled($plan) ?? $this->commit($plan);
            } catch (Overtaken $overtaken) {
                $handler = $overtaken->handler;
            }
        }
        return $this->findSettled($plan)
            ?? throw new Wait("other events with the same lock kept committing while prepare of $handler ran");
    }

    /** Returns the outcome if no `each` or `latest` handler has to run, and otherwise null. */
    private function findSettled(Plan $plan): ?Outcome
    {
        $action = $this->head->action;
        $stored = $this->needsReceiptFirst($plan) ? $this->readReceiptAndLocks($plan) : null;
        $isSettled = $action === Action::Only ? $plan->findMissed($stored ?? new Outcome()) === [] : $stored !== null;
        if ($isSettled) {
            return $stored ?? new Outcome();
        }
        foreach ($plan->errors as $name => $error) {
            $this->report->running = (string) $name;
            throw $error;
        }
        return $plan->inside === [] || $action === Action::Inspect ? new Outcome() : null;
    }

    /** A usual event finds its receipt by inserting it, which saves a read. */
    private function needsReceiptFirst(Plan $plan): bool
    {
        return $this->head->action !== null || $plan->errors !== [] || $plan->inside === []
            || array_filter(array_column($plan->inside, 'prepare')) !== [];
    }

    private function readReceiptAndLocks(Plan $plan): ?Outcome
    {
        return $this->store->transaction(function () use ($plan): ?Outcome {
            $this->seenTokens = (new Positions($this->store))->readLocks(array_keys($plan->watchedLocks));
            return $this->receipts->read($this->event->key);
        });
    }

    /** @return array<string, list<mixed>> each handler's last argument, if it has a `prepare` */
    private function prepare(Plan $plan): array
    {
        $prepared = [];
        foreach ($plan->inside as $handler) {
            $this->report->running = $handler->name;
            $prepared[$handler->name] = $handler->prepare === null ? [] : [($handler->prepare)($this->event)];
        }
        return $prepared;
    }

    private function commit(Plan $plan): Outcome
    {
        $prepared = $this->prepare($plan);
        [$tries, $failures, $deadline] = [0, 0, time() + self::LOCK_SECONDS];
        while (true) {
            $this->report->running = null;
            $work = new Transaction($this->store, $this->settings, $plan, $this->head, $this->event, $this->report);
            try {
                return $this->store->transaction(fn (): Outcome => $work->apply($prepared, $this->seenTokens));
            } catch (Rehearsed $rehearsed) {
                return $rehearsed->outcome;
            } catch (Throwable $error) {
                $failures += (int) ($work->hasLocks || $plan->locks === [] || time() > $deadline);
                if ($failures === self::MAX_TRIES || !Store::isConflict($error)) {
                    throw $error;
                }
            }
            usleep(random_int(0, 5000 << min(++$tries, self::MAX_TRIES - 1)));
        }
    }

    /** Does what follows the transaction. No action runs an `after` handler. */
    private function followUp(Plan $plan): void
    {
        $action = $this->head->action;
        if (in_array($action, [null, Action::Only, Action::Latest], true)) {
            $this->runCalls();
        }
        foreach ($action === null ? $plan->after : [] as $handler) {
            $this->runAfter($handler, $plan->errors[$handler->name] ?? null);
        }
        if ($action === Action::Inspect || $action === Action::Only) {
            $this->report->lists['pending'] = array_column($this->calls->pendingOf($this->head), 'task');
        }
    }

    private function runCalls(): void
    {
        $calls = $this->report->mayHaveCalls ? $this->calls->pendingOf($this->head) : [];
        $this->report->hasReachedTables = true;
        foreach ($calls as ['id' => $id, 'task' => $name, 'arguments' => $arguments]) {
            try {
                $remedy = 'register it again, or drop its calls with `sekali-app tasks` or `artisan sekali:tasks`';
                $task = $this->settings->tasks->find($name, $remedy)->run;
                $task(new Event($this->head, $this->event->body, $id), ...$arguments);
            } catch (Throwable $error) {
                $this->failure ??= [$name, $error];
                continue;
            }
            $this->calls->finish($id);
            $this->outcome->tasks[] = $name;
        }
    }

    /**
     * Runs an `after` handler unless it has a mark.
     * It fails without running if its `when` has thrown.
     */
    private function runAfter(Handler $handler, ?Throwable $errorOfWhen): void
    {
        $markOf = static fn (string $key): string => hash('sha256', "$key\n$handler->name");
        if (!$this->store->transaction(fn (): bool => $this->receipts->exists($markOf($this->event->key)))) {
            try {
                $errorOfWhen === null ? ($handler->run)($this->event) : throw $errorOfWhen;
            } catch (Throwable $error) {
                $this->failure ??= [$handler->name, $error];
                return;
            }
            $this->store->transaction(function () use ($markOf): void {
                foreach (array_filter([$this->head->fields['first_key'], $this->event->key]) as $key) {
                    $this->receipts->mark($markOf($key));
                }
            });
        }
        $this->outcome->ran[] = $handler->name;
    }
}
