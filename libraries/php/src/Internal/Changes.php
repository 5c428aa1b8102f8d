<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Sekali\App\Response;

/** What the handlers of a customer's state say that they have changed. */
final class Changes
{
    private const MAX_CHANGES = 50;
    /** JSON needs at most six bytes for a character, so the longest list fits into a response. */
    private const MAX_LENGTH = 200;
    private const FLAGS = JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE | JSON_UNESCAPED_UNICODE;

    /** @var ?list<string> Null until a handler has returned a list. */
    private ?array $all = null;

    /** Keeps what a handler has returned, if that is the changes of a state. */
    public function take(Head $head, Handler $handler, mixed $value): void
    {
        if ($head->isState() && $handler->kind === 'latest') {
            $this->add($value);
        }
    }

    /**
     * Takes an array of strings, which `array_filter` may have left with gaps.
     * Any other value may be returned by accident, and may be a record that Sekali must not get.
     */
    private function add(mixed $value): void
    {
        if (!is_array($value) || array_filter(array_keys($value), is_string(...)) !== []) {
            return;
        }
        $changes = array_values(array_filter($value, is_string(...)));
        if (count($changes) === count($value)) {
            $this->all = [...$this->all ?? [], ...$changes];
        }
    }

    /**
     * Returns the answer's `response`. A long list is cut, so that it cannot fail the event.
     *
     * @return ?array{status: int, content_type: string, body: string}
     */
    public function toResponse(): ?array
    {
        if ($this->all === null) {
            return null;
        }
        $changes = $this->all;
        if (count($changes) > self::MAX_CHANGES) {
            $more = count($changes) - self::MAX_CHANGES + 1;
            $changes = [...array_slice($changes, 0, self::MAX_CHANGES - 1), "and $more more"];
        }
        $json = (string) json_encode(array_map(self::cut(...), $changes), self::FLAGS);
        return Protocol::writeResponse(new Response(200, $json, 'application/json'));
    }

    /**
     * @param ?array{status: int, content_type: string, body: string} $response
     * @return ?list<string>
     */
    public static function read(?array $response): ?array
    {
        $changes = new self();
        $changes->add(json_decode((string) base64_decode($response['body'] ?? '', true), true));
        return $changes->all;
    }

    private static function cut(string $change): string
    {
        // The way through JSON replaces bytes that are not UTF-8, without the extension mbstring.
        $text = (string) json_decode((string) json_encode(substr($change, 0, 4 * self::MAX_LENGTH), self::FLAGS));
        return (string) preg_replace('/^.{' . self::MAX_LENGTH . '}\K.+/su', '', $text);
    }
}
