<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Closure;
use InvalidArgumentException;
use ReflectionClass;
use ReflectionMethod;
use UnexpectedValueException;

/**
 * Turns what an application registers into a `Callback`: a callable, a class name, or a class with
 * a method.
 */
final class Callbacks
{
    /** @var array<string, Closure> One for each method, so that `Handler::isSame` finds a second registration. */
    private array $closures = [];

    /** @param ?Closure(string): mixed $build returns an object of a class; null if there is no container */
    public function __construct(private readonly ?Closure $build)
    {
    }

    /** @param callable|string|array<mixed> $target */
    public function resolve(callable|string|array $target): Callback
    {
        // A function's name and a static method need no object.
        if (is_callable($target)) {
            /** @var callable $callable */
            $callable = $target;
            return Callback::fromClosure($callable(...));
        }
        if (is_string($target)) {
            return $this->fromClass($target, null);
        }

        if (count($target) === 2 && is_string($target[0] ?? null) && is_string($target[1] ?? null)) {
            return $this->fromClass($target[0], $target[1]);
        }
        throw new InvalidArgumentException(
            "this array cannot be called; write [Billing::class, 'cancel'], with the name of a public method"
        );
    }

    /**
     * Returns the functions of the options that are set.
     *
     * @param array<string, callable|string|array<mixed>|null> $options
     * @return array<string, Closure>
     */
    public function resolveOptions(array $options): array
    {
        $closures = [];
        foreach ($options as $name => $target) {
            if ($target !== null) {
                $closures[$name] = $this->resolve($target)->run;
            }
        }
        return $closures;
    }

    private function fromClass(string $className, ?string $methodName): Callback
    {
        if (!class_exists($className) && !interface_exists($className)) {
            throw new InvalidArgumentException(
                "no class or function is named \"$className\"; check its spelling and its `use` statement"
            );
        }
        $class = new ReflectionClass($className);
        // As for a listener of Laravel, `handle` comes first.
        $method = self::findMethod($class->getName(), $methodName === null ? ['handle', '__invoke'] : [$methodName]);

        $build = $this->build ?? throw new InvalidArgumentException(
            "only Laravel's service provider can build $className; pass an object, such as [\$billing, 'cancel']"
        );
        $run = self::buildAndCall($build, $class->getName(), $method->getName());
        $run = $this->closures["{$class->getName()}::{$method->getName()}"] ??= $run;

        // The name has no namespace, so that moving a class does not rename its handler.
        $name = $class->getShortName() . ($methodName === null ? '' : "::{$method->getName()}");
        return new Callback($run, $method, $name);
    }

    /**
     * Returns the first of these methods that is public.
     *
     * @param class-string $class
     * @param list<string> $names
     */
    private static function findMethod(string $class, array $names): ReflectionMethod
    {
        foreach ($names as $name) {
            $method = method_exists($class, $name) ? new ReflectionMethod($class, $name) : null;
            if ($method !== null && $method->isPublic()) {
                return $method;
            }
        }
        $wanted = implode(' or ', $names);
        throw new InvalidArgumentException("$class cannot be called; give it a public method $wanted");
    }

    /**
     * Returns a function that builds an object each time, so that no state is left from an earlier
     * event or try.
     *
     * @param Closure(string): mixed $build
     */
    private static function buildAndCall(Closure $build, string $class, string $method): Closure
    {
        return static function (mixed ...$arguments) use ($build, $class, $method): mixed {
            $function = [$build($class), $method];
            if (!is_callable($function)) {
                throw new UnexpectedValueException("the container's binding of $class has no public method $method");
            }
            return $function(...$arguments);
        };
    }
}
