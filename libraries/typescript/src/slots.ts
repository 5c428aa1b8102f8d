/**
 * Limits how many of a pool's connections the library holds, so that a backlog leaves the others to
 * the application.
 */

import { shared } from "./scope.js";

/** By then, Sekali has usually given up on the request. */
const MAX_WAIT_MS = 30_000;

export class Slots {
  private taken = 0;
  /** In the order of arrival. */
  private readonly waiting = new Set<() => void>();

  /** Returns the slots that all handlers on one pool share. */
  static of(pool: object): Slots {
    const all = shared("slots", () => new WeakMap<object, Slots>());
    const slots = all.get(pool) ?? new Slots();
    all.set(pool, slots);
    return slots;
  }

  /** Runs `work` once fewer than `limit` others are running. */
  async run<T>(limit: number, work: () => Promise<T>): Promise<T> {
    if (this.taken < limit) this.taken++;
    else await this.wait(limit);
    try {
      return await work();
    } finally {
      const [next] = this.waiting;
      if (next) next();
      else this.taken--;
    }
  }

  private wait(limit: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.waiting.delete(wake);
        reject(new Error(`other events have held all ${limit} of the handlers' connections for ${MAX_WAIT_MS} ms; move slow calls to prepare, or raise \`connections\``));
      }, MAX_WAIT_MS);
      const wake = (): void => {
        this.waiting.delete(wake);
        clearTimeout(timer);
        resolve();
      };
      this.waiting.add(wake);
    });
  }
}
