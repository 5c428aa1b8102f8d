<?php

declare(strict_types=1);

use Illuminate\Contracts;
use Illuminate\Foundation;

require_once '/usr/share/php/Illuminate/autoload.php';
require_once __DIR__ . '/../vendor/autoload.php';

$root = dirname(__DIR__);
spl_autoload_register(function (string $class) use ($root): void {
    $file = "$root/" . lcfirst(strtr($class, '\\', '/')) . '.php';
    if (is_file($file)) {
        require $file;
    }
});
is_dir(__DIR__ . '/cache') || mkdir(__DIR__ . '/cache');

$app = new Foundation\Application($root);
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$app->singleton(Contracts\Console\Kernel::class, Foundation\Console\Kernel::class);
return $app;
