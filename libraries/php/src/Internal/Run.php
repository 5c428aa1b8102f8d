<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use RuntimeException;
use Sekali\App\Event;
use Sekali\App\Outcome;
use Sekali\App\Response;
use Sekali\App\Wait;
use Throwable;

/** Runs the handlers of one event. */
final class Run
{
    private const MAX_TRIES = 8;

    public Outcome $outcome;
    /** The handler that is to blame for an error. */
    public ?string $running = null;
    public bool $hasReachedTables = false;
    /** @var array<Handler> */
    private readonly array $inside;
    /** @var array<string, string> The position of each `latest` handler. */
    private array $keys = [];
    /** @var array<string, list<mixed>> */
    private array $prepared = [];

    /** @param array<Handler> $handlers */
    public function __construct(
        private readonly Store $store,
        private readonly ?string $onceTable,
        private readonly array $handlers,
        private readonly Head $head,
        public readonly Event $event,
    ) {
        $this->outcome = new Outcome();
        $this->inside = array_filter($handlers, static fn (Handler $handler): bool => $handler->kind !== 'after');
    }

    public function finish(): Outcome
    {
        $needsPreparing = array_filter(array_column($this->inside, 'prepare')) !== [];
        $stored = $needsPreparing ? $this->read($this->event->key) : null;
        if ($stored !== null) {
            $this->outcome = $this->repeat($stored);
        } elseif ($this->inside !== []) {
            $this->prepare();
            $this->outcome = $this->commit();
        }
        $this->runAfter();
        return $this->outcome;
    }

    private function read(string $key): ?string
    {
        return $this->store->transaction(fn (): ?string => $this->store->readReceipt($key));
    }

    private function prepare(): void
    {
        foreach ($this->inside as $handler) {
            $this->running = $handler->name;
            $key = $handler->positionKey($this->head, $this->event);
            $this->keys += $key === null ? [] : [$handler->name => $key];
            $this->prepared[$handler->name] = $handler->prepare === null ? [] : [($handler->prepare)($this->event)];
        }
        $this->running = null;
    }

    private function commit(): Outcome
    {
        for ($tries = 1; $tries < self::MAX_TRIES; $tries++) {
            try {
                return $this->store->transaction($this->apply(...));
            } catch (Throwable $error) {
                if (!Store::isConflict($error)) {
                    throw $error;
                }
            }
            $this->running = null;
            usleep(random_int(0, 5000 << $tries));
        }
        return $this->store->transaction($this->apply(...));
    }

    private function apply(): Outcome
    {
        [$key, $token, $outcome] = [$this->event->key, bin2hex(random_bytes(16)), new Outcome()];
        if (!$this->store->openReceipt($key, $token, '')) {
            return $this->repeat($this->store->readReceipt($key) ?? '');
        }
        $this->settleFirstRun();
        $onceKey = $this->head->fields['once_key'];
        if ($this->onceTable !== null && $onceKey !== null) {
            $outcome->duplicate = $this->store->wasForwarded($this->onceTable, $onceKey);
        }
        $this->hasReachedTables = true;
        $positions = array_unique($this->keys);
        // In sorted order, so that two events cannot wait for each other.
        sort($positions, SORT_STRING);
        $late = array_filter($positions, fn (string $id): bool => !$this->advance($id, $token));
        foreach ($outcome->duplicate ? [] : $this->inside as $handler) {
            if (in_array($this->keys[$handler->name] ?? null, $late, true)) {
                $outcome->late[] = $handler->name;
                continue;
            }
            $this->call($handler, $outcome);
        }
        $stored = ['ran' => $outcome->ran, 'late' => $outcome->late, 'response' => $outcome->response];
        $this->store->closeReceipt($key, $token, json_encode($stored, JSON_THROW_ON_ERROR));
        return $outcome;
    }

    /** An event that is sent again for its order must have run before. A forced replay may be its first run. */
    private function settleFirstRun(): void
    {
        ['first_key' => $firstKey, 'latest_only' => $isLatestOnly] = $this->head->fields;
        if ($firstKey !== null && !$isLatestOnly) {
            $this->store->openReceipt($firstKey, '', '{}');
        } elseif ($firstKey !== null && $this->store->readReceipt($firstKey) === null) {
            throw new Wait('its order has changed, but its handlers have not run yet');
        }
    }

    private function advance(string $id, string $token): bool
    {
        $order = $this->head->fields['order'];
        $hasOwnKey = fn (Handler $handler): bool => $handler->by !== null && $this->keys[$handler->name] === $id;
        // A position remembers one entity. Times need not agree with versions, so each entity gets a position too.
        $isOwnKey = $this->event->version !== null && array_filter($this->inside, $hasOwnKey) !== [];
        return (!$isOwnKey || $this->store->advance(hash('sha256', "$id\n{$order['entity']}"), $token, $order))
            && $this->store->advance($id, $token, $order);
    }

    private function call(Handler $handler, Outcome $outcome): void
    {
        $this->running = $handler->name;
        $arguments = [$this->event, $this->store->database->forHandlers(), ...$this->prepared[$handler->name]];
        /** @var mixed $value */
        $value = $this->store->database->toResponse(($handler->run)(...$arguments));
        $wantsResponse = $this->head->fields['wants_response'];
        if ($value instanceof Response && $value->status >= ($wantsResponse ? 500 : 400)) {
            throw new RuntimeException("it returned the status $value->status; to fail, throw an exception");
        }
        if ($value !== null && $wantsResponse) {
            $outcome->response = Protocol::writeResponse($value);
        }
        $outcome->ran[] = $handler->name;
        $this->running = null;
    }

    private function repeat(string $stored): Outcome
    {
        $this->hasReachedTables = true;
        if ($stored === '') {
            throw new RuntimeException(
                'an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. '
                . "Undo that part, then delete the row {$this->event->key} from sekali_receipts"
            );
        }
        /**
         * @var array{
         *     ran?: list<string>, late?: list<string>,
         *     response?: ?array{status: int, content_type: string, body: string}
         * } $was
         */
        $was = json_decode($stored, true, 512, JSON_THROW_ON_ERROR);
        $outcome = new Outcome();
        [$outcome->ran, $outcome->late] = [$was['ran'] ?? [], $was['late'] ?? []];
        $outcome->response = $was['response'] ?? null;
        $known = [...$outcome->ran, ...$outcome->late];
        $outcome->missed = $known === [] ? [] : array_values(array_diff(array_column($this->inside, 'name'), $known));
        $outcome->duplicate = true;
        return $outcome;
    }

    /** Runs each that has no mark yet. One that fails does not hold up the others. */
    private function runAfter(): void
    {
        $first = null;
        foreach (array_diff_key($this->handlers, $this->inside) as $handler) {
            $mark = hash('sha256', "{$this->event->key}\n$handler->name");
            $isDone = $this->read($mark) !== null;
            $this->hasReachedTables = true;
            if (!$isDone) {
                try {
                    ($handler->run)($this->event);
                } catch (Throwable $error) {
                    $first ??= [$handler->name, $error];
                    continue;
                }
                foreach (array_filter([$this->head->fields['first_key'], $this->event->key]) as $key) {
                    $id = hash('sha256', "$key\n$handler->name");
                    $this->store->transaction(fn (): bool => $this->store->openReceipt($id, '', '{}'));
                }
            }
            $this->outcome->ran[] = $handler->name;
        }
        if ($first !== null) {
            $this->running = $first[0];
            throw $first[1];
        }
    }
}
