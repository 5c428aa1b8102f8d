<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use JsonSerializable;
use Sekali\App\Response;
use Throwable;
use UnexpectedValueException;

/**
 * Verifies Sekali's request, and writes the parts of the answer.
 *
 * @phpstan-import-type Fields from Head
 */
final class Protocol
{
    public const VERSION = 1;
    private const TOLERANCE_SECONDS = 300;
    private const MAX_RESPONSE_BYTES = 64 << 10;

    /** @param list<string> $secrets */
    public function __construct(public readonly array $secrets, public readonly ?string $destination)
    {
    }

    /**
     * Returns the request's head and the event's raw body.
     *
     * @return array{Head, string}
     */
    public function verify(string $signature, string $body, int $now): array
    {
        $signed = [];
        if (preg_match('/^t=(\d{1,12}),v1=([0-9a-f]{64})$/D', $signature, $signed) !== 1) {
            throw new Refused(
                'it has no Sekali-Signature; the destination needs kind = "app", or the forward format = "app"'
            );
        }
        [$text, $digest] = ["sekali-app-v1\n$signed[1]\n$body", $signed[2]];
        $fits = static fn (string $secret): bool => hash_equals(hash_hmac('sha256', $text, $secret), $digest);
        if (array_filter($this->secrets, $fits) === []) {
            throw new Refused('the signature is wrong; Sekali and the application need the same secret');
        }
        $ahead = $now - (int) $signed[1];
        if (abs($ahead) > self::TOLERANCE_SECONDS) {
            $offset = sprintf('%d s %s', abs($ahead), $ahead < 0 ? 'behind' : 'ahead');
            throw new Refused("the signature has expired; the application's clock is $offset");
        }
        $end = (int) strpos($body, "\n");
        /** @var Fields $fields */
        $fields = self::parseJson(substr($body, 0, $end));
        $head = new Head($fields);
        if ($fields['sekali'] !== self::VERSION && $head->action === null) {
            throw new Refused('it has a newer form; upgrade sekali/app');
        }
        if ($this->destination !== null && $this->destination !== $fields['destination']) {
            throw new Refused("it is for the destination {$fields['destination']}, not for $this->destination");
        }
        return [$head, substr($body, $end + 1)];
    }

    /** Parses JSON without rounding a number. */
    public static function parseJson(string $text): mixed
    {
        // PHP refuses a byte order mark, and half of a surrogate pair.
        $halves = '/\\\\(?:ud[89ab]..\\\\ud[c-f]..|[^u])(*SKIP)(*FAIL)|\\\\ud[89a-f]../i';
        $text = (string) preg_replace([$halves, '/^\xEF\xBB\xBF/'], ['\\\\ufffd', ''], $text);
        // A float holds any 15 digits. An integer, such as a state's version, needs no quotes.
        if (preg_match('/[:,[]\s*-?(?!\d+[^\d.eE])(?:[\d.]{16}|[\d.]+[eE][+-]?\d{3})/', $text) === 1) {
            $isInString = false;
            $quote = static function (array $match) use (&$isInString): string {
                $token = (string) $match[0];
                $isInString = $isInString !== ($token === '"');
                return $isInString || self::isExact($token) ? $token : "\"$token\"";
            };
            $text = preg_replace_callback('/\\\\.|"|-?\d[\d.eE+-]*/', $quote, $text)
                ?? throw new UnexpectedValueException(preg_last_error_msg());
        }
        return json_decode($text, true, 512, JSON_THROW_ON_ERROR | JSON_BIGINT_AS_STRING);
    }

    private static function isExact(string $token): bool
    {
        $digits = static fn (string $number): string => trim((string) preg_replace('/[eE].*|[-.]/', '', $number), '0');
        $isDecimal = is_numeric($token) && strpbrk($token, '.eE') !== false;
        return !$isDecimal || $digits($token) === $digits(var_export((float) $token, true));
    }

    /**
     * Turns what a handler returned into the answer to the provider.
     *
     * @return array{status: int, content_type: string, body: string}
     */
    public static function writeResponse(mixed $value): array
    {
        $response = match (true) {
            $value instanceof Response => $value,
            is_string($value) => new Response(200, $value),
            !is_object($value), $value instanceof JsonSerializable => Response::json($value),
            default => throw new UnexpectedValueException(
                'a handler returned a ' . $value::class . '; return an array, a string or a ' . Response::class
            ),
        };
        if (strlen($response->body) > self::MAX_RESPONSE_BYTES) {
            throw new UnexpectedValueException('the response is longer than the 64 KiB that Sekali stores');
        }
        $body = base64_encode($response->body);
        return ['status' => $response->status, 'content_type' => $response->contentType, 'body' => $body];
    }

    /**
     * Describes an error. Its place is the innermost line of the application's own code.
     *
     * @return array<string, ?string>
     */
    public static function writeError(Throwable $error, ?string $handler): array
    {
        $place = null;
        /** @var list<array{file?: string, line?: int}> $frames */
        $frames = [['file' => $error->getFile(), 'line' => $error->getLine()], ...$error->getTrace()];
        foreach ($frames as $frame) {
            [$file, $line] = [$frame['file'] ?? '', $frame['line'] ?? 0];
            $isLibrary = preg_match('~^$|[/\\\\]vendor[/\\\\]|^/usr/share/php/~', $file) === 1;
            if (!$isLibrary && !str_starts_with($file, dirname(__DIR__))) {
                $place ??= basename(dirname($file)) . '/' . basename($file) . ":$line";
            }
        }
        $message = substr($error->getMessage(), 0, 1000);
        return ['handler' => $handler, 'type' => $error::class, 'message' => $message, 'place' => $place];
    }
}
