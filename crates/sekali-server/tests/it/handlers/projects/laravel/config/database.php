<?php

declare(strict_types=1);

$url = strtok((string) getenv('DATABASE_URL'), '?');
return ['default' => 'main', 'migrations' => 'migrations', 'connections' => ['main' => ['url' => $url]]];
