<?php

declare(strict_types=1);

namespace Sekali\App\Internal;

use InvalidArgumentException;
use RuntimeException;

/**
 * Posts JSON to one address, until a deadline. It follows no redirect.
 *
 * The extension curl may be missing, and the timeout of the `http://` wrapper starts again with
 * each byte. PHP cannot limit the name lookup.
 */
final class Http
{
    private const MAX_BYTES = 64 << 20;

    private readonly string $address;
    private readonly string $start;
    private readonly float $deadline;

    public function __construct(string $url, private readonly float $seconds)
    {
        $parts = (array) parse_url($url);
        $scheme = strtolower((string) ($parts['scheme'] ?? ''));
        $host = (string) ($parts['host'] ?? '');
        if (!in_array($scheme, ['http', 'https'], true) || $host === '' || preg_match('/\s/', $url) === 1) {
            throw new InvalidArgumentException('`url` must begin with http:// or https://, and name a host');
        }

        $port = isset($parts['port']) ? ':' . (int) $parts['port'] : null;
        $this->address = $scheme === 'https' ? "tls://$host" . ($port ?? ':443') : "tcp://$host" . ($port ?? ':80');
        $this->start = 'POST ' . (string) ($parts['path'] ?? '/') . " HTTP/1.1\r\nHost: $host" . ($port ?? '');
        $this->deadline = self::now() + $seconds;
    }

    /** @return array{int, string, string} the answer's status, its `Sekali-Signature` and its body */
    public function post(string $signature, string $body): array
    {
        $headers = ['Connection: close', 'Content-Type: application/json', 'Content-Length: ' . strlen($body)];
        $request = implode("\r\n", [$this->start, ...$headers, "Sekali-Signature: $signature", '', $body]);

        // The functions for sockets give their reason only in a warning.
        set_error_handler(function (int $level, string $message): never {
            $this->secondsLeft();
            throw new RuntimeException("Sekali cannot be reached: $message", $level);
        }, E_WARNING | E_NOTICE);
        try {
            [$head, $text] = $this->exchange($request);
        } finally {
            restore_error_handler();
        }

        $isChunked = strtolower(self::header($head, 'Transfer-Encoding')) === 'chunked';
        $answerBody = $isChunked ? self::joinChunks($text) : $text;
        return [(int) substr($head, strlen('HTTP/1.1 '), 3), self::header($head, 'Sekali-Signature'), $answerBody];
    }

    /** @return array{string, string} the answer's head, and what follows it */
    private function exchange(string $request): array
    {
        $socket = stream_socket_client($this->address, timeout: $this->secondsLeft());
        if ($socket === false) {
            throw new RuntimeException('Sekali cannot be reached');
        }
        try {
            $this->limit($socket);
            fwrite($socket, $request);
            return $this->receive($socket);
        } finally {
            fclose($socket);
        }
    }

    /**
     * @param resource $socket
     * @return array{string, string}
     */
    private function receive($socket): array
    {
        [$text, $headEnd, $size] = ['', false, null];
        while (strlen($text) < ($size ?? self::MAX_BYTES) && !stream_get_meta_data($socket)['eof']) {
            $this->limit($socket);
            $text .= (string) fread($socket, 1 << 16);
            if ($headEnd === false) {
                $headEnd = strpos($text, "\r\n\r\n");
                $length = $headEnd === false ? '' : self::header(substr($text, 0, $headEnd), 'Content-Length');
                $size = $length === '' ? null : min((int) $headEnd + 4 + (int) $length, self::MAX_BYTES);
            }
        }
        if ($headEnd === false || strlen($text) < (int) $size) {
            $this->secondsLeft();
            throw new RuntimeException('Sekali cannot be reached: its answer broke off');
        }
        return [substr($text, 0, $headEnd), substr($text, $headEnd + 4)];
    }

    /** @param resource $socket */
    private function limit($socket): void
    {
        // PHP waits for whole milliseconds, and rounds down.
        stream_set_timeout($socket, 0, (int) ($this->secondsLeft() * 1e6) + 1000);
    }

    /** Throws if none are left. */
    private function secondsLeft(): float
    {
        $left = $this->deadline - self::now();
        return $left > 0 ? $left : throw new RuntimeException("Sekali did not answer within $this->seconds s");
    }

    private static function now(): float
    {
        return (float) hrtime(true) / 1e9;
    }

    private static function header(string $head, string $name): string
    {
        $found = [];
        return preg_match("/^$name:(.*)/im", $head, $found) === 1 ? trim($found[1]) : '';
    }

    private static function joinChunks(string $text): string
    {
        [$body, $at] = ['', 0];
        while ($at < strlen($text) && ($lineEnd = strpos($text, "\r\n", $at)) !== false) {
            $size = min(max(intval(substr($text, $at, $lineEnd - $at), 16), 0), self::MAX_BYTES);
            $body .= substr($text, $lineEnd + 2, $size);
            $at = $lineEnd + 2 + $size + 2;
        }
        return $body;
    }
}
