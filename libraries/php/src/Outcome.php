<?php

declare(strict_types=1);

namespace Sekali\App;

/** What the handlers did with an event. The lists hold their names. */
final class Outcome
{
    /** @var list<string> */
    public array $ran = [];
    /** @var list<string> */
    public array $late = [];
    /** @var list<string> Handlers that were added after the event had been handled. */
    public array $missed = [];
    /** @var list<string> Handlers whose `when` was false. */
    public array $skipped = [];
    /** @var list<string> The task of each call that has just run. */
    public array $tasks = [];
    public bool $duplicate = false;
    /** @var array{status: int, content_type: string, body: string}|null The body is in base64. */
    public ?array $response = null;
    /** @var ?list<string> What the handlers of a customer's state have returned, if any has returned strings. */
    public ?array $changes = null;
}
