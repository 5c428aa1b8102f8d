<?php

// Stands in for Sekali's route `refresh`, until its standard input is closed. It prints its address
// and each request. The customer's id chooses a fault.

declare(strict_types=1);

use Sekali\App\Internal\Refresh;

require __DIR__ . '/vendor/autoload.php';

$answerTo = static function (string $given, string $body): array {
    if ($given !== Refresh::sign('fake-app-secret-for-tests', $body, (int) substr($given, 2))) {
        return [401, ''];
    }
    ['customer' => $customer, 'tenant' => $tenant] = json_decode($body, true) + ['tenant' => ''];
    $wrong = ['other' => ['customer' => 'cus_1'], 'event' => ['type' => 'paid'], 'source' => ['source' => 'other']];
    $fields = ($wrong[$customer] ?? []) + ['type' => 'sekali.customer', 'customer' => $customer, 'tenant' => $tenant];
    $payload = ['note' => str_repeat('x', $customer === 'large' ? 5 << 20 : 0)];
    [$signature, $state] = (require __DIR__ . '/signed.php')($customer, $fields, $payload);
    $signed = "sekali-signature: $signature\r\n";
    $chunks = array_map(fn (string $part) => dechex(strlen($part)) . "\r\n$part\r\n", [...str_split($state, 99), '']);
    return match ($customer) {
        'down' => [502, '{"message": "the provider failed"}'],
        'old' => [404, '{"message": "There is no such source."}'],
        'moved' => [307, '', "Location: /refresh/elsewhere\r\n"],
        'unsigned' => [200, $state],
        'altered' => [200, "$state ", $signed],
        'broken' => [200, $state, "{$signed}Content-Length: 99999\r\n"],
        'slow' => [200, ''],
        'chunked' => [200, implode($chunks), "{$signed}Transfer-Encoding: chunked\r\n"],
        default => [200, $state, $signed . 'Content-Length: ' . strlen($state) . "\r\n"],
    };
};

$server = stream_socket_server('tcp://127.0.0.1:0');
echo stream_socket_get_name($server, false), "\n";
[$none, $ready] = [null, [STDIN, $server]];
while (stream_select($ready, $none, $none, null) && !in_array(STDIN, $ready, true)) {
    [$client, $ready] = [stream_socket_accept($server), [STDIN, $server]];
    $head = stream_get_line($client, 9999, "\r\n\r\n");
    [$found, $path] = [[], explode(' ', $head)[1]];
    preg_match('/Sekali-Signature: (\S+).*Content-Length: (\d+)/s', $head, $found);
    $body = fread($client, (int) $found[2]);
    echo "$path $body\n";

    [$status, $text, $headers] = $answerTo($found[1], $body) + [2 => ''];
    // The write fails once the client has given up.
    set_error_handler(fn () => true);
    fwrite($client, "HTTP/1.1 $status \r\n$headers\r\n$text");
    while (str_contains($body, 'slow') && fwrite($client, 'x')) {
        usleep(10_000);
    }
    fclose($client);
    restore_error_handler();
}
