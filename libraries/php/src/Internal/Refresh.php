<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use InvalidArgumentException;
use RuntimeException;
use Sekali\App\Database;

/** Asks Sekali for a customer's state, and verifies the answer. It runs no handler. */
final class Refresh
{
    public const DEFAULT_SECONDS = 10;
    private const MAX_SECONDS = 60;
    private const NO_ROUTE = '`url` must be the public address of a Sekali that has `fetch_customers`, '
        . 'so check it, or upgrade Sekali';

    public function __construct(
        private readonly string $url,
        private readonly string $source,
        private readonly string $customer,
        private readonly ?string $tenant,
        private readonly float $seconds,
    ) {
        $problem = match (true) {
            $url === '' => "`url` is not set; pass Sekali's address to the handlers, such as SEKALI_URL",
            $customer === '' => "the customer must be the provider's id, as a string",
            !($seconds > 0 && $seconds <= self::MAX_SECONDS) => 'the timeout must be above 0 and at most 60 seconds',
            default => null,
        };
        if ($problem !== null) {
            throw new InvalidArgumentException($problem);
        }
    }

    public static function sign(string $secret, string $body, int $now): string
    {
        return "t=$now,v1=" . hash_hmac('sha256', "sekali-refresh-v1\n$now\n$body", $secret);
    }

    /**
     * Throws if the handlers could not run here.
     *
     * @param array<Handler> $handlers those of the source
     */
    public function checkCaller(array $handlers, Database $database): void
    {
        $takesStates = static fn (Handler $one): bool => $one->handles(Head::STATE_TYPE);
        $problem = match (true) {
            array_filter($handlers, $takesStates) === [] => 'this source has no handler for ' . Head::STATE_TYPE,
            Scope::current() !== null => 'it was called in a handler, whose transaction it could wait for; '
                . 'call it in a task',
            $database->pdo()->inTransaction() => 'it was called in a transaction, whose rollback would undo its '
                . 'work; commit first',
            default => null,
        };
        if ($problem !== null) {
            throw new RuntimeException($problem);
        }
    }

    /** @return array{Head, string} the head and the body of the customer's state */
    public function fetch(Protocol $protocol): array
    {
        [$status, $signature, $body] = $this->ask($protocol);
        if ($status !== 200) {
            throw new RuntimeException(self::problemOf($status, $body));
        }
        try {
            [$head, $state] = $protocol->verify($signature, $body, time());
        } catch (Refused $refusal) {
            $problem = $signature === '' ? 'it is not signed; ' . self::NO_ROUTE : $refusal->getMessage();
            throw new RuntimeException("the answer is refused, because $problem");
        }
        return $this->isAnsweredBy($head) ? [$head, $state]
            : throw new RuntimeException('the answer is not the state of this customer');
    }

    /** @return array{int, string, string} */
    private function ask(Protocol $protocol): array
    {
        $fields = [
            'source' => $this->source,
            'customer' => $this->customer,
            'timeout_ms' => (int) ceil($this->seconds * 1000),
            'tenant' => $this->tenant ?? '',
            'destination' => $protocol->destination ?? '',
        ];
        $given = array_filter($fields, static fn (int|string $value): bool => $value !== '');
        $body = json_encode($given, JSON_THROW_ON_ERROR);
        $http = new Http(rtrim($this->url, '/') . '/refresh/' . rawurlencode($this->source), $this->seconds);

        // During a rotation, Sekali has only one of the secrets.
        $reply = [401, '', ''];
        foreach ($protocol->secrets as $secret) {
            $reply = $reply[0] === 401 ? $http->post(self::sign($secret, $body, time()), $body) : $reply;
        }
        return $reply;
    }

    private function isAnsweredBy(Head $head): bool
    {
        $fields = $head->fields;
        $isSameCustomer = $fields['source'] === $this->source && ($fields['customer'] ?? null) === $this->customer;
        $isSameTenant = in_array($this->tenant, [null, '', $fields['tenant']], true);
        return $head->isState() && $head->action === null && $isSameCustomer && $isSameTenant;
    }

    private static function problemOf(int $status, string $body): string
    {
        /** @var mixed $refusal */
        $refusal = json_decode($body, true);
        if (is_array($refusal) && isset($refusal['message']) && is_string($refusal['message'])) {
            // A Sekali without this route says that it has no such source.
            $hint = $status === 404 ? ' (if the source is not found: ' . self::NO_ROUTE . ')' : '';
            return "Sekali answered $status: " . substr($refusal['message'], 0, 1000) . $hint;
        }
        return "the server answered $status; " . ($status < 500 ? self::NO_ROUTE : 'Sekali may be down');
    }
}
