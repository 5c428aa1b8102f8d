<?php

declare(strict_types=1);

namespace Sekali\App;

use InvalidArgumentException;
use PDO;
use Psr\Http\Message\ResponseInterface;
use Psr\Http\Message\ServerRequestInterface;
use Sekali\App\Internal\Handler;
use Sekali\App\Internal\Head;
use Sekali\App\Internal\Protocol;
use Sekali\App\Internal\Refused;
use Sekali\App\Internal\Run;
use Sekali\App\Internal\Store;
use Throwable;

/** Registers handlers, and answers Sekali's requests with them. In a type, `*` matches any text. */
final class Handlers
{
    public const KEEP_DAYS = 400;

    private readonly Protocol $protocol;
    private readonly Database $database;
    /** @var list<Handler> */
    private array $handlers = [];

    /**
     * @param string|list<string>|false|null $secret that of Sekali's destination, or several while it is being rotated
     * @param ?string $destination if set, requests for any other destination are refused
     * @param ?string $onceTable a table in whose column `idempotency_key` an earlier handler stored a forward's keys
     */
    public function __construct(
        string|array|false|null $secret,
        PDO|Database $database,
        ?string $destination = null,
        private readonly ?string $onceTable = null,
    ) {
        $secrets = is_array($secret) ? array_map(strval(...), $secret) : [(string) $secret];
        if ($secrets === [] || in_array('', array_map(trim(...), $secrets), true)) {
            throw new InvalidArgumentException(
                "the secret is empty; use the one of Sekali's destination, such as SEKALI_APP_SECRET"
            );
        }
        $this->protocol = new Protocol($secrets, $destination);
        $this->database = $database instanceof PDO ? new PdoDatabase($database) : $database;
    }

    /**
     * Runs the handler once for every event, late ones too. It gets the event, the connection, and the result of
     * `prepare`, which runs before the transaction.
     *
     * @param string|list<string> $types
     */
    public function each(
        string $source,
        string|array $types,
        callable $handler,
        ?callable $prepare = null,
        ?string $name = null,
    ): void {
        $prepare = $prepare === null ? null : $prepare(...);
        $this->add(new Handler('each', $source, (array) $types, $handler(...), $name, $prepare));
    }

    /**
     * Runs the handler unless its group has handled a newer event of the entity, or of the key that `by` returns.
     *
     * @param string|list<string> $types
     */
    public function latest(
        string $source,
        string|array $types,
        callable $handler,
        ?string $group = null,
        ?callable $by = null,
        ?callable $prepare = null,
        ?string $name = null,
    ): void {
        [$prepare, $by] = [$prepare === null ? null : $prepare(...), $by === null ? null : $by(...)];
        $this->add(new Handler('latest', $source, (array) $types, $handler(...), $name, $prepare, $group, $by));
    }

    /**
     * Runs the handler after the commit, at least once. It gets only the event.
     *
     * @param string|list<string> $types
     */
    public function after(string $source, string|array $types, callable $handler, ?string $name = null): void
    {
        $this->add(new Handler('after', $source, (array) $types, $handler(...), $name));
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
     * Handles a request, given its `Sekali-Signature`. Returns the status and the JSON of the answer.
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
            $answer = ['result' => 'done'] + get_object_vars($run->finish());
            $sources = array_values(array_unique(array_column($this->handlers, 'source')));
            $answer['sources'] = in_array($run->event->source, $sources, true) ? [] : $sources;
            if ($answer['ran'] === []) {
                $answer['types'] = array_merge(...array_column($this->ofSource($run->event->source), 'types'));
            }
        } catch (Throwable $error) {
            $failure = $run->running !== null || $run->hasReachedTables ? 'failed' : 'unavailable';
            $result = [Wait::class => 'wait', Reject::class => 'reject'][$error::class] ?? $failure;
            if ($result === $failure) {
                $report === null ? error_log("could not handle the event {$run->event->id}: $error") : $report($error);
            }
            $described = Protocol::writeError($error, $run->running);
            $answer = ['result' => $result, 'ran' => $run->outcome->ran, 'error' => $described];
        } finally {
            ob_end_clean();
        }
        return [200, $write(['key' => $run->event->key] + $answer)];
    }

    /** Creates the library's tables if they are missing. */
    public function migrate(): void
    {
        (new Store($this->database, false))->migrate();
    }

    /** Deletes older receipts, and returns how many. Their events would run again if they came again. */
    public function prune(int $days = self::KEEP_DAYS): int
    {
        if ($days < 1) {
            throw new InvalidArgumentException('receipts must be kept for at least one day');
        }
        [$store, $before, $total] = [new Store($this->database, false), time() - $days * 86400, 0];
        do {
            $deleted = $store->transaction(static fn (): int => $store->pruneSome($before));
            $total += $deleted;
        } while ($deleted > 0);
        return $total;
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
        return new Run($store, $this->onceTable, $matching, $head, new Event($head, $body));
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
