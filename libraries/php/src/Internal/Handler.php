<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Closure;
use InvalidArgumentException;
use Sekali\App\Event;

/** A registered function. */
final class Handler
{
    public string $name;
    /** @var list<string> */
    public readonly array $types;
    public readonly Closure $run;
    public readonly ?Closure $prepare;
    public readonly ?Closure $by;
    public readonly ?Closure $when;
    public readonly ?Closure $lock;

    /**
     * @param 'each'|'latest'|'after' $kind
     * @param array<string> $types
     * @param array<string, Closure> $options
     */
    public function __construct(
        public readonly string $kind,
        public readonly string $source,
        array $types,
        Callback $callback,
        ?string $name,
        public readonly ?string $group,
        array $options,
    ) {
        $this->run = $callback->run;
        $this->prepare = $options['prepare'] ?? null;
        $this->by = $options['by'] ?? null;
        $this->when = $options['when'] ?? null;
        $this->lock = $options['lock'] ?? null;
        $this->types = array_values($types);
        if ($types === [] || $callback->function->isGenerator()) {
            throw new InvalidArgumentException("write $kind('stripe', '*', \$handler), with a function that returns");
        }
        $this->name = $name ?? $callback->name ?? "$kind " . implode(' ', $types);
    }

    public function matches(Head $head): bool
    {
        return $this->source === $head->fields['source'] && $this->handles($head->fields['type']);
    }

    public function handles(string $eventType): bool
    {
        $quote = static fn (string $type): string => str_replace('\*', '.*', preg_quote($type, '/'));
        $pattern = '/^(?:' . implode('|', array_map($quote, $this->types)) . ')$/D';
        return preg_match($pattern, $eventType) === 1;
    }

    /** Returns whether it is the same function, registered for other types. */
    public function isSame(self $other): bool
    {
        $functions = static fn (self $one): array => [$one->run, $one->prepare, $one->by, $one->when, $one->lock];
        // Two closures of one function or method are equal, but not identical.
        return [$this->kind, $this->group] === [$other->kind, $other->group] && $functions($this) == $functions($other);
    }

    /**
     * Refuses two handlers of a source that could be mistaken for each other, or whose order would
     * be unclear.
     */
    public function checkPair(self $other): void
    {
        if ($this->name === $other->name) {
            throw new InvalidArgumentException(
                "two handlers of $this->source are named \"$this->name\"; give each its own `name`"
            );
        }
        if ([$this->kind, $other->kind] !== ['latest', 'latest']) {
            return;
        }
        $both = "\"$other->name\" and \"$this->name\"";
        if (in_array(null, [$this->group, $other->group], true)) {
            throw new InvalidArgumentException(
                "$both need a group. Give them the same one if they write the same thing. "
                . "A handler that has run without one keeps its order with group: '" . Head::DEFAULT_GROUP . "'"
            );
        }
        if ($this->group === $other->group && ($this->by === null) !== ($other->by === null)) {
            throw new InvalidArgumentException("$both share a group, so both need a `by`, or neither");
        }
    }

    /** Returns the key of the position that orders it, if it is a `latest` handler. */
    public function positionKey(Head $head, Event $event): ?string
    {
        if ($this->kind !== 'latest') {
            return null;
        }
        if ($this->by === null) {
            return $event->entity !== null ? $head->positionKey($this->group ?? Head::DEFAULT_GROUP, null)
                : throw new InvalidArgumentException(
                    "the event has no entity to be ordered by; pass `by`, or set the source's map.entity_id"
                );
        }
        /** @var mixed $by */
        $by = ($this->by)($event);
        return is_int($by) || is_string($by) && $by !== ''
            ? $head->positionKey($this->group ?? Head::DEFAULT_GROUP, (string) $by)
            : throw new InvalidArgumentException('`by` returned no key');
    }

    /** Returns the id of the lock that it takes for this event. */
    public function lockId(Event $event): ?string
    {
        /** @var mixed $key */
        $key = $this->lock === null ? null : ($this->lock)($event);
        if ($key === null) {
            return null;
        }
        return is_int($key) || is_string($key) && $key !== '' ? hash('sha256', "lock\n$key")
            : throw new InvalidArgumentException(
                '`lock` returned ' . ($key === '' ? 'an empty string' : 'a value of the type ' . get_debug_type($key))
                . '; return a string or an integer, or null for no lock'
            );
    }

    /** @return array{name: string, kind: string, source: string, types: list<string>} */
    public function describe(): array
    {
        return ['name' => $this->name, 'kind' => $this->kind, 'source' => $this->source, 'types' => $this->types];
    }
}
