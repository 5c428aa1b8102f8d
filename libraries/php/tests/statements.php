<?php

// A part of handlers.php: which SQL counts as a write.

declare(strict_types=1);

use Sekali\App\Internal\Statement;

$reads = [
    'sqlite' => [
        " /* delete */ -- insert\n (SELECT 'update; it''s', \"delete\", [into], updated_at from t);",
        'pragma foreign_keys = on',
        'savepoint one',
    ],
    'pgsql' => [
        'with a as (select 1) select * from a for no key update',
        "select 'a\\', 'update', E'\\' delete', \$x\$ into \$x\$ /* /* a */ update */",
        'set search_path to "public"',
        'begin',
    ],
    'mysql' => [
        "select 'a\\' update', insert(a, 1, 1, 'b'), t.update into @a # delete",
        'show create table t',
        'SET NAMES utf8mb4',
        "select '" . str_repeat('long ', 500_000) . "'",
    ],
];
$writes = [
    'sqlite' => [
        "/* select */ -- select\nINSERT INTO t VALUES (1) RETURNING id",
        'with a as (select 1) replace into t select * from a',
        'select 1; drop table t',
        'pragma user_version = 2',
    ],
    'pgsql' => [
        'WITH a AS (UPDATE t SET n = 1 RETURNING *) SELECT * FROM a',
        "select 'a\\'; delete from t where a = 'b'",
        'select 1 # 2 into copy',
        'explain analyze delete from t',
        "select nextval('numbers')",
        'call pay()',
    ],
    'mysql' => [
        'with a as (select 1) update t set n = 1',
        '/*!50000 delete from t */',
        'select 1--1; truncate t',
        'set global read_only = 1',
        'set statement max_statement_time = 1 for delete from t',
        'begin not atomic delete from t; end',
    ],
];
foreach ([[$reads, false], [$writes, true]] as [$lists, $isWrite]) {
    foreach ($lists as $driver => $list) {
        $same([], array_filter($list, fn (string $sql) => Statement::isWrite($sql, $driver) !== $isWrite));
    }
}
