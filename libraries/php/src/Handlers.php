<?php

declare(strict_types=1);

namespace Sekali\App;

use Closure;
use InvalidArgumentException;
use PDO;
use Psr\Http\Message\ResponseInterface;
use Psr\Http\Message\ServerRequestInterface;
use Sekali\App\Internal\Callbacks;
use Sekali\App\Internal\Calls;
use Sekali\App\Internal\Changes;
use Sekali\App\Internal\Handler;
use Sekali\App\Internal\Head;
use Sekali\App\Internal\Leftovers;
use Sekali\App\Internal\PartlyCommitted;
use Sekali\App\Internal\Positions;
use Sekali\App\Internal\Protocol;
use Sekali\App\Internal\Receipts;
use Sekali\App\Internal\Refresh;
use Sekali\App\Internal\Refused;
use Sekali\App\Internal\Run;
use Sekali\App\Internal\Scope;
use Sekali\App\Internal\Settings;
use Sekali\App\Internal\Store;
use Sekali\App\Internal\Tasks;
use Throwable;

/**
 * Registers handlers, and answers Sekali's requests with them. In a type, `*` matches any text.
 *
 * In Laravel, each function may also be a class name or `[Class::class, 'method']`, which the
 * container builds.
 *
 * @phpstan-type Target callable|string|array{string, string}
 * @SuppressWarnings(PHPMD.TooManyPublicMethods) It is the library's whole interface.
 */
final class Handlers
{
    public const KEEP_DAYS = 400;

    private readonly Protocol $protocol;
    private readonly Database $database;
    private readonly Settings $settings;
    private Callbacks $callbacks;
    /** @var list<Handler> */
    private array $handlers = [];

    /**
     * @param string|list<string>|false|null $secret that of Sekali's destination, or several while it is being rotated
     * @param ?string $destination if set, requests for any other destination are refused
     * @param ?string $onceTable a table in whose column `idempotency_key` an earlier handler stored a forward's keys
     * @param ?bool $strict by default, a handler's write to another of Laravel's connections is refused. False
     *     allows it. With true, handlers also refuse to run while the hooks that see such writes do not work
     * @param string|false|null $url the address of Sekali's public listener, which only `refresh` needs
     */
    public function __construct(
        string|array|false|null $secret,
        PDO|Database $database,
        ?string $destination = null,
        ?string $onceTable = null,
        ?bool $strict = null,
        private readonly string|false|null $url = null,
    ) {
        $secrets = is_array($secret) ? array_map(strval(...), $secret) : [(string) $secret];
        if ($secrets === [] || in_array('', array_map(trim(...), $secrets), true)) {
            throw new InvalidArgumentException(
                "the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET"
            );
        }
        $this->protocol = new Protocol($secrets, $destination);
        $this->database = $database instanceof PDO ? new PdoDatabase($database) : $database;
        $this->settings = new Settings($onceTable, $strict, new Tasks());
        $this->callbacks = new Callbacks(null);
    }

    /**
     * Runs the handler once for every event, late ones too. It gets the event, the connection, and
     * the result of `prepare`, which runs before the transaction. If an event with the same `lock`
     * commits meanwhile, `prepare` runs again. Without `lock`, the events of one customer, or else
     * of one entity, run one after another, and `prepare` runs once.
     *
     * @param string|list<string> $types
     * @param Target $handler
     * @param ?Target $prepare
     * @param ?Target $when gets the event; if it returns false, the handler skips the event
     * @param ?Target $lock gets the event, and returns a key or null; events with one key run one after another
     */
    public function each(
        string $source,
        string|array $types,
        callable|string|array $handler,
        callable|string|array|null $prepare = null,
        ?string $name = null,
        callable|string|array|null $when = null,
        callable|string|array|null $lock = null,
    ): void {
        $callback = $this->callbacks->resolve($handler);
        $options = $this->callbacks->resolveOptions(['prepare' => $prepare, 'when' => $when, 'lock' => $lock]);
        $this->add(new Handler('each', $source, (array) $types, $callback, $name, null, $options));
    }

    /**
     * Runs the handler unless its group has handled a newer event of the entity, or of the key that
     * `by` returns.
     *
     * @param string|list<string> $types
     * @param Target $handler
     * @param ?Target $by
     * @param ?Target $prepare
     * @param ?Target $when gets the event; if it returns false, the handler skips the event
     * @param ?Target $lock gets the event, and returns a key or null; events with one key run one after another
     */
    public function latest(
        string $source,
        string|array $types,
        callable|string|array $handler,
        ?string $group = null,
        callable|string|array|null $by = null,
        callable|string|array|null $prepare = null,
        ?string $name = null,
        callable|string|array|null $when = null,
        callable|string|array|null $lock = null,
    ): void {
        $callback = $this->callbacks->resolve($handler);
        $given = ['prepare' => $prepare, 'by' => $by, 'when' => $when, 'lock' => $lock];
        $options = $this->callbacks->resolveOptions($given);
        $this->add(new Handler('latest', $source, (array) $types, $callback, $name, $group, $options));
    }

    /**
     * Runs the handler after the commit, at least once. It gets only the event.
     *
     * @param string|list<string> $types
     * @param Target $handler
     * @param ?Target $when gets the event; if it returns false, the handler skips the event
     */
    public function after(
        string $source,
        string|array $types,
        callable|string|array $handler,
        ?string $name = null,
        callable|string|array|null $when = null,
    ): void {
        $callback = $this->callbacks->resolve($handler);
        $options = $this->callbacks->resolveOptions(['when' => $when]);
        $this->add(new Handler('after', $source, (array) $types, $callback, $name, null, $options));
    }

    /**
     * Registers a function for `$event->after()`, and returns its name.
     * It gets the event and the call's arguments.
     *
     * @param Target $task
     */
    public function task(string $name, callable|string|array $task): string
    {
        $this->settings->tasks->add($name, $this->callbacks->resolve($task));
        return $name;
    }

    /**
     * Runs work that writes to another connection on purpose, and returns its result.
     * A retry repeats those writes.
     *
     * @template T
     * @param callable(): T $work
     * @return T
     */
    public static function outside(callable $work): mixed
    {
        return Scope::outside($work);
    }

    /** Answers the current request of a plain PHP script. */
    public function serve(): void
    {
        $signature = (string) filter_var($_SERVER['HTTP_SEKALI_SIGNATURE'] ?? '');
        [$status, $json] = $this->answer($signature, (string) file_get_contents('php://input'));
        header('Content-Type: application/json', true, $status);
        echo $json;
    }

    /** Answers a PSR-7 request, by writing to an empty response. */
    public function handle(ServerRequestInterface $request, ResponseInterface $response): ResponseInterface
    {
        [$status, $json] = $this->answer($request->getHeaderLine('Sekali-Signature'), (string) $request->getBody());
        $response->getBody()->write($json);
        return $response->withStatus($status)->withHeader('Content-Type', 'application/json');
    }

    /**
     * Handles a request, given its `Sekali-Signature`.
     * Returns the status and the JSON of the answer.
     *
     * @param ?callable(Throwable): void $report gets a handler's error; by default it goes to `error_log`
     * @return array{int, string}
     */
    public function answer(string $signature, string $body, ?callable $report = null): array
    {
        $flags = JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE;
        $write = static fn (array $rest): string => json_encode(['sekali' => Protocol::VERSION] + $rest, $flags);
        try {
            [$head, $eventBody] = $this->protocol->verify($signature, $body, time());
        } catch (Refused $refusal) {
            return [401, $write(['result' => 'refused', 'error' => ['message' => $refusal->getMessage()]])];
        }
        $run = $this->start($head, $eventBody, new Store($this->database, false));
        // An `echo` or a warning would make the answer unreadable.
        ob_start();
        try {
            $answer = $this->finish($run, $report);
        } finally {
            ob_end_clean();
        }
        if ($head->fields['wants_handlers'] ?? false) {
            $answer['handlers'] = array_map(static fn (Handler $one): array => $one->describe(), $this->handlers);
            $answer['strict'] = $run->report->isStrict;
        }
        return [200, $write(['key' => $run->event->key] + $answer + $run->report->lists)];
    }

    /**
     * Runs the handlers of `sekali.customer` now, with the customer's present state, and returns
     * their changes.
     *
     * @param int|float $timeout the seconds for which it waits for Sekali
     * @return list<string>
     * @throws RefreshError for every failure
     */
    public function refresh(
        string $source,
        string $customer,
        ?string $tenant = null,
        int|float $timeout = Refresh::DEFAULT_SECONDS,
    ): array {
        $run = null;
        try {
            $refresh = new Refresh((string) $this->url, $source, $customer, $tenant, (float) $timeout);
            $refresh->checkCaller($this->ofSource($source), $this->database);
            [$head, $body] = $refresh->fetch($this->protocol);
            $run = $this->start($head, $body, new Store($this->database, false));
            return Changes::read($run->finish()->response) ?? [];
        } catch (Throwable $error) {
            $problem = $error->getMessage();
            if ($run !== null) {
                $culprit = $run->report->running ?? 'the transaction';
                $problem = "$culprit threw " . $error::class . ": $problem. Sekali sends the state again";
            }
            throw new RefreshError("could not refresh $customer of $source: $problem", 0, $error);
        }
    }

    /** Creates the library's tables if they are missing. */
    public function migrate(): void
    {
        (new Store($this->database, false))->migrate();
    }

    /**
     * Deletes older receipts, and returns how many.
     * Their events would run again if they came again.
     */
    public function prune(int $days = self::KEEP_DAYS): int
    {
        if ($days < 1) {
            throw new InvalidArgumentException('receipts must be kept for at least one day');
        }
        [$store, $before, $total] = [new Store($this->database, false), time() - $days * 86400, 0];
        (new Positions($store))->pruneLocks();
        do {
            $deleted = $store->transaction(static fn (): int => (new Receipts($store))->pruneSome($before));
            $total += $deleted;
        } while ($deleted > 0);
        return $total;
    }

    /**
     * @internal Laravel's service provider passes its container's `make`.
     * @param Closure(string): mixed $build
     */
    public function buildClassesWith(Closure $build): void
    {
        $this->callbacks = new Callbacks($build);
    }

    /** @internal Use `sekali-app tasks`. */
    public function leftovers(): Leftovers
    {
        return new Leftovers(new Calls(new Store($this->database, false)));
    }

    /** @internal Use `Testing::deliver`. */
    public function test(Head $head, string $body): Outcome
    {
        return $this->start($head, $body, new Store($this->database, true))->finish();
    }

    private function start(Head $head, string $body, Store $store): Run
    {
        $matching = [];
        foreach ($this->handlers as $handler) {
            $matching += $handler->matches($head) ? [$handler->name => $handler] : [];
        }
        return new Run($store, $this->settings, array_values($matching), $head, new Event($head, $body));
    }

    /**
     * Runs the handlers, and returns the answer's result with what belongs to it.
     *
     * @param ?callable(Throwable): void $log
     * @return array<mixed>
     */
    private function finish(Run $run, ?callable $log): array
    {
        try {
            $answer = ['result' => 'done'] + array_diff_key(get_object_vars($run->finish()), ['changes' => null]);
        } catch (Throwable $error) {
            $isOfEvent = $run->report->running !== null || $run->report->hasReachedTables;
            $failure = $isOfEvent || $error instanceof PartlyCommitted ? 'failed' : 'unavailable';
            $result = [Wait::class => 'wait', Reject::class => 'reject'][$error::class] ?? $failure;
            if ($result === $failure) {
                $log === null ? error_log("could not handle the event {$run->event->id}: $error") : $log($error);
            }
            return [
                'result' => $result,
                'ran' => $run->outcome->ran,
                'skipped' => $run->outcome->skipped,
                'tasks' => $run->outcome->tasks,
                'error' => Protocol::writeError($error, $run->report->running),
            ];
        }
        $sources = array_values(array_unique(array_column($this->handlers, 'source')));
        $answer['sources'] = in_array($run->event->source, $sources, true) ? [] : $sources;
        if ($run->outcome->ran === []) {
            $answer['types'] = array_merge(...array_column($this->ofSource($run->event->source), 'types'));
        }
        return $answer;
    }

    /** @return array<Handler> */
    private function ofSource(string $source): array
    {
        return array_filter($this->handlers, static fn (Handler $one): bool => $one->source === $source);
    }

    private function add(Handler $handler): void
    {
        foreach ($this->ofSource($handler->source) as $other) {
            if ($handler->isSame($other)) {
                $handler->name = $other->name;
                continue;
            }
            $handler->checkPair($other);
        }
        $this->handlers[] = $handler;
    }
}
