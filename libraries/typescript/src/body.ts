/** Reads the body of a request, up to the protocol's size limit. */

import type { IncomingMessage } from "node:http";
import { setImmediate } from "node:timers";
import { MAX_BODY_BYTES } from "./protocol.js";

/** Reads a body, and stops at the size limit. */
export async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of chunks) {
    size += chunk.length;
    if (size > MAX_BODY_BYTES) break;
    parts.push(chunk);
  }
  return Buffer.concat(parts);
}

/**
 * Reads the body of a request of Node.
 * A small one has arrived after one turn of the event loop, and needs no listeners.
 */
export async function readBody(request: IncomingMessage): Promise<Uint8Array> {
  if (request.readableFlowing !== null) return collectEvents(request);
  await new Promise((resolve) => setImmediate(resolve));
  return (request.readableLength === Number(request.headers["content-length"]) && request.read()) || collectEvents(request);
}

/**
 * Works like `collect` without an iterator, which is slow on Node's streams.
 * A body that breaks off fails its verification.
 */
function collectEvents(request: IncomingMessage): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  let size = 0;
  return new Promise((resolve) => {
    const end = () => resolve(Buffer.concat(parts.splice(0)));
    if (!request.readable) return end();
    request.on("end", end).on("close", end).on("error", end);
    request.on("data", (chunk: Uint8Array) => {
      size += chunk.length;
      if (size > MAX_BODY_BYTES) request.destroy();
      else parts.push(chunk);
    });
    request.resume();
  });
}
