<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

/** Tells writes from other SQL by its words. It cannot know what a function in a `select` does. */
final class Statement
{
    /** Comments, strings and quoted names. MySQL runs what is in a comment that starts with `!`. */
    private const INERT = [
        'mysql' => <<<'REGEX'
            ~ /\*(?!M?!).*?\*/ | (?:--\s|\#)[^\n]*+ | `[^`]*+`
            | '(?:[^'\\]++|\\.)*+' | "(?:[^"\\]++|\\.)*+" ~xs
            REGEX,
        'pgsql' => <<<'REGEX'
            ~ (/\*(?:[^*/]++|(?1)|\*(?!/)|/)*+\*/) | --[^\n]*+ | "[^"]*+"
            | \b[eE]'(?:[^'\\]++|\\.|'')*+' | '[^']*+' | (?<![\w$])(\$(?!\d)\w*\$).*?\2 ~xs
            REGEX,
        'other' => <<<'REGEX'
            ~ /\*.*?\*/ | --[^\n]*+ | '[^']*+' | "[^"]*+" | `[^`]*+` | \[[^]]*+] ~xs
            REGEX,
    ];
    private const QUERY = '/^[\s(]*+(?:select|with|values|table|explain|describe|desc)\b/i';
    /**
     * A word that makes a query write.
     * `for update` only locks, and `insert(…)` is a function of MySQL.
     */
    private const CHANGE = '/\bfor\s+(?:no\s+key\s+)?update\b(*SKIP)(*FAIL)'
        . '|(?<![.:@])\b(?:insert(?!\s*\()|update|delete|merge|create|execute|into(?!\s*@)|nextval|setval)\b/i';
    private const SESSION = '/^\s*+(?:$|(?:show|use|begin(?=\s*$|\s+(?:transaction|work|isolation|read|deferred))'
        . '|start\s+transaction|commit|rollback|savepoint|release'
        . '|set(?!\s+(?:password|default\s+role|statement)\b|.*\b(?:global|persist|persist_only)\b)'
        . '|pragma(?!.*\b(?:user_version|application_id|schema_version)\s*[=(]))\b)/is';

    /** Returns whether any of its statements is not plainly a read or the set-up of a session. */
    public static function isWrite(string $sql, string $driver): bool
    {
        $inert = self::INERT[$driver === 'mariadb' ? 'mysql' : $driver] ?? self::INERT['other'];
        $words = preg_replace($inert, ' ', $sql);
        if ($words === null) {
            return true;
        }
        foreach (explode(';', $words) as $statement) {
            $isRead = preg_match(self::QUERY, $statement) === 1 && preg_match(self::CHANGE, $statement) === 0;
            if (!$isRead && preg_match(self::SESSION, $statement) !== 1) {
                return true;
            }
        }
        return false;
    }
}
