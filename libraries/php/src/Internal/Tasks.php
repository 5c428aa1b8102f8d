<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use InvalidArgumentException;
use JsonException;
use Sekali\App\Event;

/** The registered tasks. */
final class Tasks
{
    /** @var array<string, Callback> */
    private array $tasks = [];

    public function add(string $name, Callback $task): void
    {
        if (preg_match('/\S/u', $name) !== 1 || $task->function->isGenerator()) {
            throw new InvalidArgumentException("write task('mail', \$task), with a name and a function that returns");
        }
        if (isset($this->tasks[$name])) {
            throw new InvalidArgumentException("two tasks are named \"$name\"; give each its own name");
        }
        $this->tasks[$name] = $task;
    }

    public function find(string $name, string $remedy): Callback
    {
        return $this->tasks[$name] ?? throw new InvalidArgumentException("no task is named \"$name\"; $remedy");
    }

    /**
     * Returns the JSON of a call. Refuses one that could only fail or differ once the event is
     * committed.
     *
     * @param array<mixed> $arguments
     */
    public function writeCall(Event $event, string $task, array $arguments, int $number): string
    {
        $function = $this->find($task, 'register it with $webhooks->task(…)')->function;
        $needed = max(0, $function->getNumberOfRequiredParameters() - 1);
        if (!array_is_list($arguments) || count($arguments) < $needed) {
            throw new InvalidArgumentException(
                "the task \"$task\" takes its arguments by position, and needs $needed after the event"
            );
        }
        $call = ['task' => $task, 'arguments' => $arguments, 'number' => $number];
        $call += ['source' => $event->source, 'event' => $event->id];
        try {
            $json = json_encode($call, JSON_THROW_ON_ERROR | JSON_PRESERVE_ZERO_FRACTION);
            return json_decode($json, true, 512, JSON_THROW_ON_ERROR) === $call ? $json
                : throw new JsonException('an object or a rounded number would come back as another value');
        } catch (JsonException $error) {
            throw new InvalidArgumentException(
                "the arguments of the task \"$task\" cannot be stored as JSON: {$error->getMessage()}. "
                . 'Pass strings, numbers, booleans, null and arrays of them, such as the id of a model'
            );
        }
    }
}
