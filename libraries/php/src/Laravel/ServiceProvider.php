<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Contracts\Config\Repository;
use Illuminate\Contracts\Container\Container;
use Illuminate\Contracts\Routing\Registrar;
use Illuminate\Database\DatabaseManager;
use Illuminate\Database\DatabaseTransactionsManager;
use Illuminate\Support\ServiceProvider as BaseProvider;
use RuntimeException;
use Sekali\App\Handlers;

/**
 * Adds the route, the migration and the commands. The handlers are those of `routes/sekali.php`.
 */
final class ServiceProvider extends BaseProvider
{
    private const CONFIG = __DIR__ . '/../../laravel/config.php';

    public function register(): void
    {
        $this->mergeConfigFrom(self::CONFIG, 'sekali');
        $this->app->bind(Handlers::class, function (Container $container): Handlers {
            /** @var Repository $config */
            $config = $this->app->make('config');
            /** @var DatabaseManager $databases */
            $databases = $this->app->make('db');
            /** @var array{secret: ?string, connection: ?string, destination: ?string, once_table: ?string} $settings */
            $settings = $config->get('sekali');
            /** @var DatabaseTransactionsManager $callbacks */
            $callbacks = $this->app->make('db.transactions');
            $database = new LaravelDatabase($databases->connection($settings['connection']), $callbacks, $databases);
            $webhooks = new Handlers(
                $settings['secret'],
                $database,
                $settings['destination'],
                $settings['once_table'],
                $config->get('sekali.strict') === null
                    ? null
                    : filter_var($config->get('sekali.strict'), FILTER_VALIDATE_BOOL),
                (string) $config->get('sekali.url'),
            );
            // Under Octane, this is the container of the request, and `$this->app` is not.
            $webhooks->buildClassesWith(static fn (string $class): mixed => $container->make($class));
            $file = $this->app->basePath('routes/sekali.php');
            is_file($file) ? require $file : throw new RuntimeException("write your handlers in $file");
            return $webhooks;
        });
    }

    public function boot(Registrar $router, Repository $config): void
    {
        $this->publishes([self::CONFIG => $this->app->configPath('sekali.php')], 'sekali');
        $this->loadMigrationsFrom(__DIR__ . '/../../laravel/migrations');
        $this->commands([PruneCommand::class, TasksCommand::class]);
        // It is in no middleware group, so it has no session and no CSRF check.
        $router->post((string) $config->get('sekali.path'), Controller::class);
    }
}
