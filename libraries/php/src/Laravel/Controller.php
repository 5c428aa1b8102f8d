<?php

declare(strict_types=1);

namespace Sekali\App\Laravel;

use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Http\Request;
use Illuminate\Http\Response;
use Sekali\App\Handlers;

final class Controller
{
    public function __invoke(Request $request, Handlers $webhooks, ExceptionHandler $errors): Response
    {
        $signature = (string) $request->headers->get('Sekali-Signature');
        [$status, $json] = $webhooks->answer($signature, (string) $request->getContent(), $errors->report(...));
        return new Response($json, $status, ['Content-Type' => 'application/json']);
    }
}
