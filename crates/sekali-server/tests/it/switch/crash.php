<?php

// Applies one event with once(). Prints each stage, and continues after a line of input.

declare(strict_types=1);

require __DIR__ . '/once.php';

$database = new PDO((string) getenv('DATABASE_DSN'));
$database->beginTransaction();
echo "begun\n";
if (Sekali\once($database, $argv[1])) {
    $database->exec("insert into ledger values ('e')");
}
echo "written\n";
fgets(STDIN);
$database->commit();
echo "committed\n";
fgets(STDIN);
