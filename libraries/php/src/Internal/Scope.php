<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Closure;
use LogicException;
use Sekali\App\Event;

/**
 * One run of an `each` or `latest` handler.
 *
 * It is found through a static property.
 * An event then holds no connection, and can be serialized into a job.
 */
final class Scope
{
    private static ?self $current = null;

    private bool $isOutside = false;
    private ?LogicException $refusal = null;

    /** @param Closure(string, array<mixed>): void $addCall */
    public function __construct(
        private readonly string $handler,
        private readonly Event $event,
        private readonly Closure $addCall,
        private readonly Report $report,
        private readonly ?Watched $database,
    ) {
    }

    /**
     * Runs the handler. A refused write fails it even if it caught the error, since that write is
     * missing.
     */
    public function run(callable $handler): mixed
    {
        $this->database?->watch();
        [$outer, self::$current] = [self::$current, $this];
        try {
            return $handler();
        } finally {
            self::$current = $outer;
            if ($this->refusal !== null) {
                throw $this->refusal;
            }
        }
    }

    /** @param array<mixed> $arguments */
    public static function call(Event $event, string $task, array $arguments): void
    {
        $scope = self::$current;
        if ($scope === null || $scope->event->key !== $event->key) {
            throw new LogicException(
                "\$event->after() needs the event's transaction, so call it in an `each` or `latest` handler. "
                . '`prepare`, a task and an `after` handler have none'
            );
        }
        ($scope->addCall)($task, $arguments);
    }

    /**
     * @template T
     * @param callable(): T $work
     * @return T
     */
    public static function outside(callable $work): mixed
    {
        $scope = self::$current;
        if ($scope === null || $scope->isOutside) {
            return $work();
        }
        $scope->report->note('outside', $scope->handler);
        $scope->isOutside = true;
        try {
            return $work();
        } finally {
            $scope->isOutside = false;
        }
    }

    /** Returns the scope of the handler that is running. */
    public static function current(): ?self
    {
        return self::$current;
    }

    /** Notes or refuses a statement of any connection. */
    public function judge(object $connection, string $name, string $driver, string $sql): void
    {
        // A write belongs on the event's connection, or within `outside` on another one.
        $isMisplaced = $this->database?->isOwn($connection) === $this->isOutside;
        if (!$isMisplaced || !Statement::isWrite($sql, $driver)) {
            return;
        }
        if ($this->isOutside) {
            throw $this->refusal ??= new LogicException(
                "the connection \"$name\" holds the event's transaction, so a write to it cannot be outside. "
                . 'Use a second connection within Handlers::outside()'
            );
        }
        if ($this->report->isStrict) {
            throw $this->refusal ??= new LogicException(
                "a write to the connection \"$name\" is not in the event's transaction, so a retry would repeat "
                . 'it. Move it to a task, or wrap it in Handlers::outside() if it may be repeated'
            );
        }
        $this->report->note('beside', $this->handler);
    }
}
