<?php

// Serves requests on two persistent connections. A handler ends the script on the second.

declare(strict_types=1);

use Sekali\App\Handlers;
use Sekali\App\Testing;

require __DIR__ . '/vendor/autoload.php';

foreach (['first', 'second'] as $name) {
    $database = new PDO(getenv('DATABASE_DSN'), options: [PDO::ATTR_PERSISTENT => $name]);
    if ($_SERVER['REQUEST_URI'] === '/signup') {
        $database->exec("insert into ledger values ('signup on the $name')");
        continue;
    }
    $webhooks = new Handlers('fake-app-secret-for-tests', $database);
    $webhooks->migrate();
    $webhooks->each('shop', '*', function () use ($database, $name): void {
        $database->exec("insert into ledger values ('handler on the $name')");
        $name === 'first' or die('no such customer');
    });
    Testing::deliver($webhooks, 'shop', 'paid', [], ['id' => $name]);
}
