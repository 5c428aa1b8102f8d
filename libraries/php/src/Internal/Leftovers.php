<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use InvalidArgumentException;

/** What `sekali-app tasks` and `artisan sekali:tasks` do. Each method returns the text to print. */
final class Leftovers
{
    public function __construct(private readonly Calls $calls)
    {
    }

    /** Lists the pending calls without their arguments, which may be personal data. */
    public function describe(): string
    {
        $lines = '';
        foreach ($this->calls->allPending() as $call) {
            $age = self::writeAge(max(0, time() - $call['created_at']));
            $cells = [$call['id'], $call['task'], $call['source'], $call['event'], $age];
            $lines .= implode("\t", array_map(self::escape(...), $cells)) . "\n";
        }
        return $lines === '' ? "no call is pending\n" : "id\ttask\tsource\tevent\tage\n$lines";
    }

    /** Finishes one call, or all calls of a task, without running them. */
    public function drop(string $idOrTask): string
    {
        $count = 0;
        foreach ($this->calls->allPending() as $call) {
            $isMeant = in_array($idOrTask, [$call['id'], $call['task']], true);
            $count += (int) ($isMeant && $this->calls->finish($call['id']));
        }
        return $count > 0 ? "calls dropped: $count\n" : throw new InvalidArgumentException(
            'no pending call has the id or the task "' . self::escape($idOrTask) . '"'
        );
    }

    private static function writeAge(int $seconds): string
    {
        foreach (['d' => 86400, 'h' => 3600, 'm' => 60] as $unit => $length) {
            if ($seconds >= $length) {
                return intdiv($seconds, $length) . $unit;
            }
        }
        return "{$seconds}s";
    }

    /** A sender chooses an event's id, which must not steer the terminal. */
    private static function escape(string $text): string
    {
        $asBytes = static fn (array $match): string => addcslashes((string) $match[0], "\0..\377");
        $escaped = preg_replace_callback('/[\p{C}\p{Zl}\p{Zp}]/u', $asBytes, $text);
        return $escaped ?? addcslashes($text, "\0..\37\177..\377");
    }
}
