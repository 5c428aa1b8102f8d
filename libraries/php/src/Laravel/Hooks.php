<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Contracts\Container\Container;
use Illuminate\Contracts\Events\Dispatcher;
use Illuminate\Database\Connection;
use Illuminate\Database\Connectors\ConnectionFactory;
use Illuminate\Database\DatabaseManager;
use Illuminate\Database\Events\ConnectionEvent;
use Illuminate\Database\Events\QueryExecuted;
use LogicException;
use ReflectionFunction;
use ReflectionProperty;
use RuntimeException;
use Sekali\App\Internal\Scope;
use Throwable;
use WeakMap;

/**
 * Shows the statements of Laravel's connections to the running handler's `Scope`.
 *
 * Laravel cannot remove a hook, and a worker may serve many requests. So each object gets one hook,
 * which holds nothing of a request, and does nothing unless a handler is running.
 *
 * @internal
 */
final class Hooks
{
    private const PROBE = 'select 1 as sekali_probe';

    /** @var ?WeakMap<object, true> */
    private static ?WeakMap $hooked = null;

    public static function install(Connection $own, ?DatabaseManager $manager): void
    {
        array_map(self::watch(...), [$own, ...array_values($manager?->getConnections() ?? [])]);
        /** @var ?Dispatcher $events */
        $events = $own->getEventDispatcher();
        if ($events !== null && self::remember($events)) {
            self::listen($events);
        }
        if ($manager !== null) {
            self::wrapFactory($manager);
            self::wrapExtensions($manager);
        }
    }

    /**
     * Sends a statement that the hook must stop to the event's connection, and to a new one that
     * never connects.
     */
    public static function check(Connection $own, ?DatabaseManager $manager): void
    {
        if ($manager === null) {
            throw new RuntimeException("`strict` cannot work: give LaravelDatabase the application's DatabaseManager");
        }
        self::install($own, $manager);
        $factory = self::peek($manager, 'factory');
        if (!$factory instanceof WatchedFactory) {
            throw new RuntimeException('`strict` cannot work: the database manager has no connection factory to watch');
        }
        foreach ([$own, $factory->make(['driver' => 'sqlite', 'database' => ':memory:'], 'sekali')] as $connection) {
            if (!self::stopsProbe($connection)) {
                $class = get_debug_type($connection);
                throw new RuntimeException("`strict` cannot work: $class does not call its beforeExecuting() hooks");
            }
        }
    }

    /**
     * @template T
     * @param T $connection
     * @return T
     */
    public static function watch(mixed $connection): mixed
    {
        if ($connection instanceof Connection && self::remember($connection)) {
            $connection->beforeExecuting(static function (mixed ...$given): void {
                /** @var array{string|object, mixed, Connection} $given */
                [$sql, , $used] = $given;
                $sql === self::PROBE ? throw new LogicException(self::PROBE) : self::judge($used, $sql);
            });
        }
        return $connection;
    }

    private static function judge(Connection $connection, mixed $sql): void
    {
        $scope = Scope::current();
        if ($scope !== null && is_string($sql) && !$connection->pretending()) {
            $driver = (string) $connection->getConfig('driver');
            $scope->judge($connection, (string) $connection->getName(), $driver, $sql);
        }
    }

    private static function listen(Dispatcher $events): void
    {
        // Laravel 8 lacks this event, which is why the factory and the extensions are wrapped.
        $established = 'Illuminate\Database\Events\ConnectionEstablished';
        $events->listen($established, static function (ConnectionEvent $event): void {
            self::watch($event->connection);
        });
        // If a connection has escaped the hooks, its write cannot be stopped.
        // It still fails the event.
        $events->listen(QueryExecuted::class, static function (QueryExecuted $event): void {
            if (!isset(self::$hooked[$event->connection])) {
                self::judge(self::watch($event->connection), $event->sql);
            }
        });
    }

    private static function wrapFactory(DatabaseManager $manager): void
    {
        [$factory, $app] = [self::peek($manager, 'factory'), self::peek($manager, 'app')];
        if (!$factory instanceof ConnectionFactory || !$app instanceof Container) {
            return;
        }
        if (!$factory instanceof WatchedFactory) {
            (new ReflectionProperty($manager, 'factory'))->setValue($manager, new WatchedFactory($app, $factory));
        }
        // Code may also make a connection without the manager.
        // A factory of the application's own class is left alone.
        /** @var mixed $bound */
        $bound = $app->bound('db.factory') ? $app->make('db.factory') : null;
        if ($bound instanceof ConnectionFactory && $bound::class === ConnectionFactory::class) {
            $app->instance('db.factory', new WatchedFactory($app, $bound));
        }
    }

    /** Wraps each function of `DB::extend`, unless it is one of this class. */
    private static function wrapExtensions(DatabaseManager $manager): void
    {
        /** @var array<string, callable> $extensions */
        $extensions = self::peek($manager, 'extensions') ?? [];
        foreach ($extensions as $name => $make) {
            if ((new ReflectionFunction($make(...)))->getClosureScopeClass()?->getName() !== self::class) {
                $manager->extend($name, static fn (mixed ...$arguments): mixed => self::watch($make(...$arguments)));
            }
        }
    }

    private static function stopsProbe(Connection $connection): bool
    {
        try {
            $connection->select(self::PROBE);
            return false;
        } catch (Throwable $error) {
            return $error->getMessage() === self::PROBE;
        }
    }

    /**
     * Reads a protected property, or returns null if this Laravel has none of that name.
     *
     * @return object|array<mixed>|null
     */
    private static function peek(DatabaseManager $manager, string $name): object|array|null
    {
        /** @var object|array<mixed>|null */
        return property_exists($manager, $name) ? (new ReflectionProperty($manager, $name))->getValue($manager) : null;
    }

    /** Records that an object has its hook, and returns whether it had none. */
    private static function remember(object $subject): bool
    {
        $hooked = self::$hooked ??= new WeakMap();
        $isNew = !isset($hooked[$subject]);
        $hooked[$subject] = true;
        return $isNew;
    }
}
