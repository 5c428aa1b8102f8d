<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Console\Command;
use InvalidArgumentException;
use Sekali\App\Handlers;
use Symfony\Component\Console\Output\OutputInterface;

final class TasksCommand extends Command
{
    /** @var string */
    protected $signature = 'sekali:tasks {--drop= : The id of a call, or the task of all calls, that must never run}';
    /** @var string */
    protected $description = 'List the pending calls of tasks, or drop some';

    public function handle(Handlers $webhooks): int
    {
        [$leftovers, $drop] = [$webhooks->leftovers(), $this->option('drop')];
        try {
            // Raw, since the console would read `<info>` in an event's id as a style.
            $text = is_string($drop) ? $leftovers->drop($drop) : $leftovers->describe();
            $this->output->write($text, false, OutputInterface::OUTPUT_RAW);
            return 0;
        } catch (InvalidArgumentException $error) {
            $this->output->writeln($error->getMessage(), OutputInterface::OUTPUT_RAW);
            return 1;
        }
    }
}
