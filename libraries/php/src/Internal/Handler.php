<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Closure;
use InvalidArgumentException;
use ReflectionFunction;
use Sekali\App\Event;

/** A registered function. */
final class Handler
{
    public string $name;

    /**
     * @param 'each'|'latest'|'after' $kind
     * @param list<string> $types
     */
    public function __construct(
        public readonly string $kind,
        public readonly string $source,
        public readonly array $types,
        public readonly Closure $run,
        ?string $name,
        public readonly ?Closure $prepare = null,
        public readonly ?string $group = null,
        public readonly ?Closure $by = null,
    ) {
        $function = new ReflectionFunction($run);
        if ($types === [] || $function->isGenerator()) {
            throw new InvalidArgumentException("write $kind('stripe', '*', \$handler), with a function that returns");
        }
        $isAnonymous = str_contains($function->getName(), '{closure');
        $class = $function->getClosureScopeClass()?->getShortName();
        $own = ($class === null ? '' : "$class::") . $function->getShortName();
        $this->name = $name ?? ($isAnonymous ? "$kind " . implode(' ', $types) : $own);
    }

    public function matches(Head $head): bool
    {
        $quote = static fn (string $type): string => str_replace('\*', '.*', preg_quote($type, '/'));
        $pattern = '/^(?:' . implode('|', array_map($quote, $this->types)) . ')$/D';
        return $this->source === $head->fields['source']
            && ($this->kind === 'latest' || !$head->fields['latest_only'])
            && preg_match($pattern, $head->fields['type']) === 1;
    }

    /** Returns whether it is the same function, registered for other types. */
    public function isSame(self $other): bool
    {
        // Two closures of one function or method are equal, but not identical.
        return [$this->kind, $this->group] === [$other->kind, $other->group]
            && [$this->run, $this->prepare, $this->by] == [$other->run, $other->prepare, $other->by];
    }

    /** Refuses two handlers of a source that could be mistaken for each other, or whose order would be unclear. */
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
}
