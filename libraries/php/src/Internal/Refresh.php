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
            preg_match('~^https?://[^/]~i', $url) !== 1 => '`url` must begin with http:// or https://, and name a host',
            !extension_loaded('curl') => "it needs PHP's curl extension",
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
        $deadline = microtime(true) + $this->seconds;

        // During a rotation, Sekali has only one of the secrets.
        $reply = [401, '', ''];
        foreach ($protocol->secrets as $secret) {
            if ($reply[0] === 401) {
                $reply = $this->post(self::sign($secret, $body, time()), $body, $deadline - microtime(true));
            }
        }
        return $reply;
    }

    /** @return array{int, string, string} the answer's status, its `Sekali-Signature` and its body */
    private function post(string $signature, string $body, float $seconds): array
    {
        $curl = curl_init();
        curl_setopt_array($curl, [
            CURLOPT_URL => rtrim($this->url, '/') . '/refresh/' . rawurlencode($this->source),
            CURLOPT_HTTPHEADER => ['Content-Type: application/json', "Sekali-Signature: $signature"],
            CURLOPT_POSTFIELDS => $body,
            CURLOPT_TIMEOUT_MS => max(1, (int) ($seconds * 1000)),
            CURLOPT_RETURNTRANSFER => true,
            CURLOPT_HEADER => true,
        ]);
        $answer = curl_exec($curl);
        if (!is_string($answer)) {
            throw new RuntimeException(curl_errno($curl) === CURLE_OPERATION_TIMEDOUT
                ? "Sekali did not answer within $this->seconds s"
                : 'Sekali cannot be reached: ' . curl_error($curl));
        }

        $headSize = (int) curl_getinfo($curl, CURLINFO_HEADER_SIZE);
        $found = [];
        preg_match('/^Sekali-Signature: *(\S+)/im', substr($answer, 0, $headSize), $found);
        return [(int) curl_getinfo($curl, CURLINFO_RESPONSE_CODE), $found[1] ?? '', substr($answer, $headSize)];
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
