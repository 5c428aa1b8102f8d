<?php

declare(strict_types=1);

namespace Sekali\App;

use DateTimeImmutable;
use DateTimeInterface;
use DateTimeZone;
use Sekali\App\Internal\Changes;
use Sekali\App\Internal\Head;

/** Delivers an event to the handlers without a server. */
final class Testing
{
    /**
     * Runs the handlers as for a request from Sekali, and throws what they throw.
     * A transaction may be open.
     *
     * By default, events with the same type and payload have the same id, all events are about one
     * entity, and each is newer than the one before. With `forward`, a handler's return value
     * becomes the outcome's `response`. `waited` is in seconds. Each `sekali.customer` has a new
     * id, and is about its customer.
     *
     * @param array<mixed>|string $payload a string is the raw body
     * @param array{
     *     id?: string, entity?: string, time?: DateTimeInterface, version?: int, tenant?: string, forward?: bool,
     *     waited?: int|float
     * } $options
     */
    public static function deliver(
        Handlers $handlers,
        string $source,
        string $type,
        array|string $payload,
        array $options = [],
    ): Outcome {
        $body = is_string($payload) ? $payload : json_encode($payload, JSON_THROW_ON_ERROR);
        $options += $type === Head::STATE_TYPE ? self::defaultsOfState($body) : [];
        $id = $options['id'] ?? substr(hash('sha256', "$type\n$body"), 0, 24);
        [$tenant, $entity] = [$options['tenant'] ?? '', $options['entity'] ?? 'entity'];
        $write = static fn (DateTimeInterface $time): string => DateTimeImmutable::createFromInterface($time)
            ->setTimezone(new DateTimeZone('UTC'))->format('Y-m-d\TH:i:s.u\Z');
        $time = $write($options['time'] ?? new DateTimeImmutable());
        $head = new Head([
            'sekali' => 1,
            'destination' => 'test',
            'key' => hash('sha256', "$source\n$tenant\n$id\n\ntest"),
            'first_key' => null,
            'once_key' => hash('sha256', "$source\n$tenant\n$id"),
            'latest_only' => false,
            'wants_response' => $options['forward'] ?? false,
            'source' => $source,
            'tenant' => $tenant,
            'id' => $id,
            'type' => $type,
            'entity_type' => '',
            'entity' => $entity,
            'version' => $options['version'] ?? null,
            'time' => $time,
            'received_at' => $write(new DateTimeImmutable()),
            'attempt' => 1,
            'waited_ms' => (int) round(($options['waited'] ?? 0) * 1000),
            'headers' => [],
            'order' => [
                'entity' => hash('sha256', "$source\n$tenant\n$entity"),
                'position' => sprintf('%019d', $options['version'] ?? 0) . $time,
                'time' => $time . $entity,
            ],
        ]);
        $outcome = $handlers->test($head, $body);
        $outcome->changes = $head->isState() ? Changes::read($outcome->response) : null;
        if ($outcome->duplicate) {
            // A receipt from an earlier test must not look like a run.
            [$outcome->ran, $outcome->late] = [[], []];
        }
        return $outcome;
    }

    /** @return array{id: string, entity: string} */
    private static function defaultsOfState(string $body): array
    {
        /** @var array{customer: array{id: string}} $state */
        $state = json_decode($body, true, 512, JSON_THROW_ON_ERROR);
        return ['id' => 'state_' . bin2hex(random_bytes(12)), 'entity' => $state['customer']['id']];
    }
}
