<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Console\Command;
use Sekali\App\Handlers;

final class PruneCommand extends Command
{
    /** @var string */
    protected $signature = 'sekali:prune {--days=' . Handlers::KEEP_DAYS . ' : How long to keep them}';
    /** @var string */
    protected $description = 'Delete old receipts. Their events would run again if they came again';

    public function handle(Handlers $webhooks): void
    {
        $days = (int) filter_var($this->option('days'), FILTER_VALIDATE_INT);
        $this->line("receipts deleted: {$webhooks->prune($days)}");
    }
}
