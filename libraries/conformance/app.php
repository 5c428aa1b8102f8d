<?php

// The conformance application in PHP. README.md describes it. On the command line, it migrates.

declare(strict_types=1);

use Nyholm\Psr7\Response;
use Nyholm\Psr7\ServerRequest;
use Sekali\App\Handlers;

if (getenv('STACK') === 'laravel') {
    return require __DIR__ . '/laravel.php';
}

require __DIR__ . '/vendor/autoload.php';

$database = new PDO((string) getenv('DATABASE_DSN'), options: [PDO::ATTR_ERRMODE => PDO::ERRMODE_SILENT]);
$webhooks = new Handlers(getenv('SEKALI_APP_SECRET'), $database, onceTable: 'webhook_once', url: getenv('SEKALI_URL'));
require __DIR__ . '/routes/sekali.php';

if (str_starts_with($_SERVER['REQUEST_URI'] ?? '', '/checkout/')) {
    echo (require __DIR__ . '/checkout.php')($webhooks, basename($_SERVER['REQUEST_URI']));
    return;
}

match (PHP_SAPI === 'cli' ? 'migrate' : getenv('STACK')) {
    'migrate' => $webhooks->migrate(),
    'pdo' => $webhooks->serve(),
    'psr7' => (function () use ($webhooks): void {
        require '/usr/share/php/Nyholm/Psr7/autoload.php';
        $request = new ServerRequest('POST', '/sekali', getallheaders(), file_get_contents('php://input'));
        $response = $webhooks->handle($request, new Response());
        http_response_code($response->getStatusCode());
        echo $response->getBody();
    })(),
};
