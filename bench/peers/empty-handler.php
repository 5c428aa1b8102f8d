<?php

// One empty `latest` handler in the PHP library. `bench/run counts` counts its round trips.
// On the command line, it migrates.

declare(strict_types=1);

use Sekali\App\Handlers;

require __DIR__ . '/../../libraries/php/autoload.php';

/** @var array{scheme: string, host: string, port: int, user: string, pass?: string, path: string} $url */
$url = parse_url((string) getenv('DATABASE_URL'));
$address = "host={$url['host']};port={$url['port']};dbname=" . substr($url['path'], 1);
// The proxy that counts can read only an unencrypted connection.
$dsn = $url['scheme'] === 'mysql' ? "mysql:$address" : "pgsql:$address;sslmode=disable;gssencmode=disable";

$database = new PDO($dsn, $url['user'], $url['pass'] ?? '');

$webhooks = new Handlers(getenv('WEBHOOK_SECRET'), $database);
$webhooks->latest('research', '*', static fn (): mixed => null, name: 'nothing');

PHP_SAPI === 'cli' ? $webhooks->migrate() : $webhooks->serve();
