<?php

declare(strict_types=1);

namespace Sekali\App;

use DateTimeImmutable;
use JsonException;
use Sekali\App\Internal\Head;
use Sekali\App\Internal\Protocol;
use Sekali\App\Internal\Scope;

/** An event whose signature Sekali has verified. */
final class Event
{
    public readonly string $source;
    public readonly string $tenant;
    public readonly string $id;
    public readonly string $type;
    public readonly ?string $entityType;
    public readonly ?string $entity;
    public readonly ?int $version;
    public readonly ?DateTimeImmutable $time;
    public readonly DateTimeImmutable $receivedAt;
    public readonly int $attempt;
    /** The seconds since a handler first threw `Wait` for this event, or 0. */
    public readonly float $waited;
    /**
     * An idempotency key for other systems. It is the same on every retry.
     * Each call of a task has its own.
     */
    public readonly string $key;
    /** @var array<string, string> */
    public readonly array $headers;
    /**
     * The parsed JSON or form, or null.
     * A number that neither an int nor a float can hold is a string.
     */
    public readonly mixed $payload;
    /** The same as `payload`, which has only plain values in PHP. */
    public readonly mixed $json;

    /** @internal */
    public function __construct(Head $head, public readonly string $body, ?string $key = null)
    {
        $fields = $head->fields;
        $this->source = $fields['source'];
        $this->tenant = $fields['tenant'];
        $this->id = $fields['id'];
        $this->type = $fields['type'];
        $this->entityType = $fields['entity_type'];
        $this->entity = $fields['entity'];
        $this->version = $fields['version'];
        $this->time = $fields['time'] === null ? null : new DateTimeImmutable($fields['time']);
        $this->receivedAt = new DateTimeImmutable($fields['received_at']);
        $this->attempt = $fields['attempt'];
        $this->waited = ($fields['waited_ms'] ?? 0) / 1000.0;
        $this->key = $key ?? $fields['key'];
        $this->headers = $fields['headers'];
        try {
            $this->payload = $fields['document'] ?? Protocol::parseJson($body);
        } catch (JsonException) {
            $this->payload = null;
        }
        $this->json = $this->payload;
    }

    /**
     * Asks for a task to run after the commit, at least once, with the event and these arguments.
     * They are stored as JSON in the event's transaction, so only an `each` or `latest` handler may
     * call this.
     */
    public function after(string $task, mixed ...$arguments): void
    {
        Scope::call($this, $task, $arguments);
    }
}
