<?php

// A Laravel application in one file, for its web server and as its `artisan`.
// The handlers are in routes/sekali.php.

declare(strict_types=1);

use Illuminate\Contracts;
use Illuminate\Foundation;
use Illuminate\Http\Request;
use Sekali\App\Handlers;
use Symfony\Component\Console;

require '/usr/share/php/Illuminate/autoload.php';
require __DIR__ . '/vendor/autoload.php';

$url = preg_replace(['/^sqlite:/', '/\?.*/'], ['sqlite:///', ''], (string) getenv('DATABASE_URL'));
$providers = [
    Illuminate\Cache\CacheServiceProvider::class,
    Illuminate\Database\DatabaseServiceProvider::class,
    Illuminate\Filesystem\FilesystemServiceProvider::class,
    Illuminate\Queue\QueueServiceProvider::class,
    Foundation\Providers\ConsoleSupportServiceProvider::class,
    ...json_decode(file_get_contents(__DIR__ . '/vendor/composer.json'))->extra->laravel->providers,
];
$config = [
    'app' => ['env' => 'testing', 'providers' => $providers, 'timezone' => 'UTC'],
    'cache' => ['default' => 'array', 'stores' => ['array' => ['driver' => 'array']]],
    'database' => [
        'default' => 'main',
        'migrations' => 'migrations',
        'connections' => ['main' => ['url' => $url], 'second' => ['url' => $url]],
    ],
    'logging' => ['default' => 'errorlog', 'channels' => ['errorlog' => ['driver' => 'errorlog']]],
    'sekali' => ['once_table' => getenv('STACK') === 'laravel' ? 'webhook_once' : null],
];
if (!is_dir(__DIR__ . '/config')) {
    mkdir(__DIR__ . '/config');
    mkdir(__DIR__ . '/bootstrap/cache', recursive: true);
    foreach ($config as $name => $values) {
        file_put_contents(__DIR__ . "/config/$name.php", '<?php return ' . var_export($values, true) . ';');
    }
}

$app = new Foundation\Application(__DIR__);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
if (file_exists('not-strict')) {
    $app->booting(fn () => config(['sekali.strict' => false]));
}
if (PHP_SAPI === 'cli') {
    $input = new Console\Input\ArgvInput(count($argv) > 1 ? $argv : ['artisan', 'migrate']);
    return $app->make(Contracts\Console\Kernel::class)->handle($input, new Console\Output\ConsoleOutput());
}
$page = fn (Handlers $webhooks, string $customer) => (require __DIR__ . '/checkout.php')($webhooks, $customer);
$app->booted(fn () => $app->make('router')->get('/checkout/{customer}', $page));
$app->make(Foundation\Http\Kernel::class)->handle(Request::capture())->send();
