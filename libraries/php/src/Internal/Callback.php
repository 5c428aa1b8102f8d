<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use Closure;
use ReflectionFunction;
use ReflectionFunctionAbstract;

/** A function of the application, or a method of a class that has yet to be built. */
final class Callback
{
    /**
     * @param ReflectionFunctionAbstract $function the application's own code, which `$run` is or calls
     * @param ?string $name the default name in receipts, or null for an anonymous function
     */
    public function __construct(
        public readonly Closure $run,
        public readonly ReflectionFunctionAbstract $function,
        public readonly ?string $name,
    ) {
    }

    public static function fromClosure(Closure $run): self
    {
        $function = new ReflectionFunction($run);
        $isAnonymous = str_contains($function->getName(), '{closure');
        $class = $function->getClosureScopeClass()?->getShortName();
        $name = ($class === null ? '' : "$class::") . $function->getShortName();
        return new self($run, $function, $isAnonymous ? null : $name);
    }
}
