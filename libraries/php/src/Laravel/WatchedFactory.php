<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Contracts\Container\Container;
use Illuminate\Database\Connection;
use Illuminate\Database\Connectors\ConnectionFactory;

/**
 * Hooks each connection that the application's factory makes.
 *
 * @internal
 */
final class WatchedFactory extends ConnectionFactory
{
    public function __construct(Container $container, private readonly ConnectionFactory $factory)
    {
        parent::__construct($container);
    }

    /**
     * @param array<mixed> $config
     * @param ?string $name
     * @return Connection
     */
    public function make(array $config, $name = null)
    {
        return Hooks::watch($this->factory->make($config, $name));
    }
}
