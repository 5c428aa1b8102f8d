<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/**
 * The first line of Sekali's request.
 *
 * @phpstan-type Order array{entity: string, position: string, time: string}
 * @phpstan-type Fields array{
 *     sekali: int, destination: string, key: string, first_key: ?string, once_key: ?string,
 *     latest_only: bool, wants_response: bool,
 *     source: string, tenant: string, id: string, type: string, entity_type: ?string, entity: ?string, version: ?int,
 *     time: ?string, received_at: string, attempt: int, headers: array<string, string>, order: Order, document?: mixed,
 *     action?: string, handler?: string, wants_handlers?: bool, waited_ms?: int, customer?: string
 * }
 */
final class Head
{
    public const DEFAULT_GROUP = 'default';
    public const STATE_TYPE = 'sekali.customer';

    /** What Sekali asks for, or null for an ordinary delivery. */
    public readonly ?Action $action;
    /** The handler that `only` asks for. */
    public readonly ?string $handler;

    /** @param Fields $fields */
    public function __construct(public readonly array $fields)
    {
        $this->action = $fields['sekali'] === 2 ? Action::tryFrom($fields['action'] ?? '') : null;
        $this->handler = $fields['handler'] ?? null;
    }

    /** Returns whether the event is a customer's state. A provider chooses a forward's type. */
    public function isState(): bool
    {
        return $this->fields['type'] === self::STATE_TYPE && $this->fields['destination'] !== 'forward';
    }

    /**
     * Returns whether an earlier request may have left calls, as `latest` does for a fetched event.
     */
    public function mayHaveEarlierCalls(): bool
    {
        return $this->action !== null || ($this->fields['headers']['sekali-origin'] ?? null) === 'fetch';
    }

    /** A named group is shared by all sources and destinations. The default group is not. */
    public function positionKey(string $group, ?string $by): string
    {
        $owner = $group === self::DEFAULT_GROUP ? [$this->fields['destination'], $this->fields['source']] : ['', ''];
        $subject = $by === null ? ['entity', $this->fields['order']['entity']] : ['by', $by];
        return hash('sha256', implode("\n", [$group, ...$owner, ...$subject]));
    }
}
