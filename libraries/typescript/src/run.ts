/** Runs the handlers of one event, in the steps of `docs/reference/app-protocol.md`. */

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Begin } from "./begin.js";
import { type Call, callId, finishCall, insertCall, readCalls, writeCall } from "./calls.js";
import { isChanges, isState, writeChanges } from "./changes.js";
import { isAborted, isConflict, isContention, type Transaction } from "./database.js";
import { type Event, type Head, Reject, readEvent, type Task, Wait } from "./event.js";
import { defaultLock, type Plan, planFor, type Registered, sortedIds } from "./plan.js";
import { type WrittenResponse, writeResponse } from "./protocol.js";
import { currentScope, type Notes, Scope } from "./scope.js";
import { advance, asciiJson, claimReceipt, closeReceipt, digest, lock, lockIfUnchanged, lockKeepingToken, openAtOnce, openReceipt, readLockToken, readReceipt, wasForwarded } from "./store.js";

const MAX_TRIES = 8;
/**
 * How long an event keeps trying for its locks.
 * At REPEATABLE READ, each commit fails all that wait for its lock.
 */
const LOCK_MS = 10_000;
/** How often one request runs `prepare` while other events keep committing under its lock. */
const MAX_PREPARES = 2;
const CATCHING = "To catch a database error, run its statement in a savepoint, or beside the transaction with outside(fn)";

/** What the handlers did with an event. The lists hold their names. */
export interface Outcome {
  ran: string[];
  late: string[];
  /** Handlers whose `when` was false. */
  skipped: string[];
  /** Handlers that were added after the event had been handled. */
  missed: string[];
  /** The task of each call that has run. */
  tasks: string[];
  duplicate: boolean;
  response: WrittenResponse | null;
  /** What the handlers of a customer's state have returned, if that is a list of strings. */
  changes?: string[];
}

/** What a receipt holds. Every library reads it, so it gets no further field. */
type Receipt = Pick<Outcome, "ran" | "late" | "response">;

/** What a run needs of its `Handlers`. */
export interface Setup<Tx extends object> {
  begin: Begin<Tx>;
  /** Tests the hook on the application's client. Throws if handlers must not run without it. */
  check(): Promise<void>;
  onceTable: string | undefined;
  tasks: ReadonlyMap<string, Task>;
}

/** An error, with the handler or task that is to blame for it. */
export interface Failure {
  error: unknown;
  handler: string | null;
}

/** Ends the transaction of a request that only tries the handlers. */
class RolledBack extends Error {}

/**
 * Ends the transaction because another event has committed under a handler's lock since its
 * `prepare` began.
 */
class StalePrepare extends Error {
  constructor(readonly handler: string) {
    super(`the result of prepare of ${handler} is stale`);
  }
}

/** The result of the statement that has written the receipt, and perhaps the first position. */
interface Opened {
  isNew: boolean;
  position: string | undefined;
  /** Whether that position has moved to this event. */
  isNewest: boolean;
}

/** The lock of a handler that also has a `prepare`. */
interface WatchedLock {
  handler: string;
  /** The lock's token before `prepare` began. */
  seenToken: string;
}

const nothing = (): Outcome => ({ ran: [], late: [], skipped: [], missed: [], tasks: [], duplicate: false, response: null });
const parseReceipt = (stored: string | undefined): Receipt => ({ ran: [], late: [], response: null, ...JSON.parse(stored || "{}") });
const namesIn = ({ ran, late }: Receipt): string[] => [...ran, ...late];

/** Adds the remedy to PostgreSQL's error for a statement that follows a failed one. */
function explained(error: unknown): unknown {
  return isAborted(error) ? new Error(`an earlier statement has failed, and ended the event's transaction. ${CATCHING}`, { cause: error }) : error;
}

export class Run<Tx extends object> {
  outcome = nothing();
  /** The handler or task that is to blame for an error. */
  running: string | null = null;
  /**
   * Whether an error is a matter of this event, such as a busy lock.
   * Otherwise the tables are out of reach, which may pause the destination.
   */
  isOwnFault = false;
  readonly notes: Notes = { beside: new Set(), outside: new Set() };
  /** The event's calls that have not run yet. */
  pending: Call[] = [];
  /** What tasks and `after` handlers threw after the one that the answer names. */
  laterFailures: Failure[] = [];
  readonly event: Event;
  /**
   * What the ids of the event's calls start with.
   * A resend for `latest` shares them with the first request.
   */
  private readonly base: string;
  /** The `each` and `latest` handlers that want the event. */
  private inside: Plan<Tx>[] = [];
  /** The watched locks by their ids. */
  private readonly watchedLocks = new Map<string, WatchedLock>();
  /** The tasks that the handlers have called in each try, with the handlers' names. */
  private readonly calls = new Map<Transaction<object>, { handler: string; task: string }[]>();

  constructor(
    private readonly setup: Setup<Tx>,
    private readonly handlers: Registered<Tx>[],
    private readonly head: Head,
    private readonly body: Uint8Array,
  ) {
    this.event = readEvent(head, body, (task, ...values) => this.call(task as Task, values));
    this.base = (head.latest_only && head.first_key) || head.key;
  }

  async finish(): Promise<Outcome> {
    await this.setup.check();
    const { action } = this.head;
    const plans: Plan<Tx>[] = [];
    for (const handler of this.handlers) plans.push(await planFor(handler, this.head, this.event));
    const wanted = plans.filter((plan) => !plan.isSkipped);
    this.inside = wanted.filter(({ handler }) => handler.kind !== "after");
    await this.prepareAndCommit();
    this.outcome.skipped = plans.filter((plan) => plan.isSkipped).map(({ handler }) => handler.name);
    if (action === "inspect" || action === "rollback" || action === "import") return this.outcome;
    await this.followUp(action ? [] : wanted.filter(({ handler }) => handler.kind === "after"));
    return this.outcome;
  }

  /**
   * Runs each `prepare` and then the transaction, unless the event is a duplicate.
   *
   * `prepare` runs before the lock is taken, so that a slow call holds no connection. Its result
   * may therefore be stale. Example: event A fetches a subscription as "active", and the answer is
   * slow. Event B fetches it as "canceled", and commits. A now finds that the lock's token has
   * changed. It fetches again, and saves "canceled" too.
   */
  private async prepareAndCommit(): Promise<void> {
    const staleHandlers: string[] = [];

    // The other event may have been a twin of this one, so every round looks for the receipt.
    while (await this.hasWork()) {
      if (staleHandlers.length === MAX_PREPARES) {
        throw new Wait(`other events with the same lock kept committing while prepare of ${staleHandlers.at(-1)} ran`);
      }

      for (const plan of this.inside) await this.blame(plan.handler.name, () => this.prepare(plan));

      try {
        this.outcome = await this.commit();
        return;
      } catch (error) {
        if (!(error instanceof StalePrepare)) throw error;
        staleHandlers.push(error.handler);
      }
    }
  }

  /**
   * Returns whether the transaction is needed.
   * Looks for the receipt first, unless the transaction's own insert will do.
   */
  private async hasWork(): Promise<boolean> {
    const { action, key } = this.head;
    const mayRun = action !== "inspect" && this.inside.length > 0;
    if (mayRun && !this.inside.some(({ handler, failure }) => handler.prepare || failure)) return true;
    const found = await this.setup.begin(async (tx) => {
      if (mayRun) await this.watchLocks(tx);
      return this.repeat(tx, key, await readReceipt(tx, key));
    });
    const hasWork = mayRun && (action === "only" ? found.missed.length > 0 : !found.duplicate);
    if (!hasWork) this.outcome = found;
    return hasWork;
  }

  /** Reads the token of each lock whose handler has a `prepare`. */
  private async watchLocks(tx: Transaction<Tx>): Promise<void> {
    this.watchedLocks.clear();
    for (const { handler, lock: id } of this.inside) {
      if (!handler.prepare || id === undefined || this.watchedLocks.has(id)) continue;
      this.watchedLocks.set(id, { handler: handler.name, seenToken: await readLockToken(tx, id) });
    }
  }

  private async prepare(plan: Plan<Tx>): Promise<void> {
    if (plan.failure) throw plan.failure.error;
    plan.prepared = await plan.handler.prepare?.(this.event);
  }

  private async commit(): Promise<Outcome> {
    const deadline = Date.now() + LOCK_MS;
    let outcome = nothing();
    let isLocking = false;
    let failures = 0;
    const work = async (tx: Transaction<Tx>): Promise<void> => {
      const token = randomUUID().replaceAll("-", "");
      // A try that failed at its commit has left its calls here.
      this.pending = [];
      isLocking = true;
      // Before any read, since MySQL takes its snapshot at the first one.
      const opened = await this.open(tx, token).catch((error) => {
        // One busy customer must not pause the destination.
        this.isOwnFault ||= isContention(error);
        throw error;
      });
      isLocking = false;
      outcome = await this.apply(tx, token, opened);
      if (this.head.action === "rollback") throw new RolledBack();
    };
    for (let tries = 1; ; tries++) {
      try {
        await this.setup.begin(work);
        return outcome;
      } catch (error) {
        if (error instanceof RolledBack) return outcome;
        if (!isLocking || Date.now() > deadline) failures++;
        if (failures === MAX_TRIES || !isConflict(error)) throw error;
      }
      this.running = null;
      await sleep(Math.random() * 5 * 2 ** Math.min(tries, MAX_TRIES - 1));
    }
  }

  /**
   * Takes the locks. On PostgreSQL, the usual event also writes its receipt and its first position,
   * in one statement with its default lock.
   */
  private async open(tx: Transaction<Tx>, token: string): Promise<Opened | undefined> {
    const { action, first_key, key, order } = this.head;
    // SQLite has one writer, and the receipt is written before any handler reads.
    const byDefault = tx.dialect === "sqlite" ? undefined : defaultLock(this.inside, this.head);
    const locks = sortedIds(this.inside, "lock").concat(byDefault ?? []).sort();
    const isUsual = tx.dialect === "postgresql" && action !== "only" && !first_key && !this.inside.some(({ handler }) => handler.by);
    const lock = isUsual && locks.at(-1) === byDefault ? locks.pop() : undefined;

    for (const id of locks) await (id === byDefault ? lockKeepingToken(tx, id) : this.takeLock(tx, id, token));
    if (!isUsual) return undefined;
    const [position] = sortedIds(this.inside, "position");
    return { position, ...(await openAtOnce(tx, key, token, { lock, position }, order)) };
  }

  private async takeLock(tx: Transaction<Tx>, id: string, token: string): Promise<void> {
    const watched = this.watchedLocks.get(id);
    if (!watched) return lock(tx, id, token);

    const isUnchanged = await lockIfUnchanged(tx, id, token, watched.seenToken);
    if (!isUnchanged) throw new StalePrepare(watched.handler);
  }

  private async apply(tx: Transaction<Tx>, token: string, opened: Opened | undefined): Promise<Outcome> {
    const { action, first_key, once_key, latest_only } = this.head;
    const outcome = nothing();
    // A run that adds to an earlier one has a receipt of its own, and then adds its handlers to the
    // earlier receipt.
    const earlierKey = action === "only" ? this.head.key : latest_only ? null : first_key;
    const key = action === "only" ? digest(this.head.key, "only", String(this.head.handler)) : this.head.key;
    if (action === "only") {
      const found = await this.repeat(tx, this.head.key, await claimReceipt(tx, this.head.key, token));
      if (found.missed.length === 0) return found;
    }
    const isNew = opened?.isNew ?? (await openReceipt(tx, key, token));
    if (!isNew) return this.repeat(tx, key, (await readReceipt(tx, key)) ?? "");
    const positions = sortedIds(this.inside, "position").filter((position) => position !== opened?.position);
    const late = new Set(opened?.isNewest === false ? [opened.position] : []);
    if (first_key && latest_only && !action && (await readReceipt(tx, first_key)) === undefined) throw new Wait("its order has changed, but its handlers have not run yet");
    // A forced replay may be the event's first run.
    if (first_key && !latest_only) await openReceipt(tx, first_key, "", "{}");
    if (this.setup.onceTable && once_key && action !== "only") outcome.duplicate = await wasForwarded(tx, this.setup.onceTable, once_key);
    this.isOwnFault = true;
    for (const position of positions) {
      if (!(await this.advance(tx, position, token))) late.add(position);
    }
    this.calls.set(tx, []);
    const changes: string[][] = [];
    for (const plan of outcome.duplicate ? [] : this.inside) {
      const isLate = plan.position !== undefined && late.has(plan.position);
      if (!isLate) await this.blame(plan.handler.name, () => this.runHandler(tx, plan, outcome, changes));
      (isLate ? outcome.late : outcome.ran).push(plan.handler.name);
    }
    if (changes.length > 0) outcome.response = writeChanges(changes.flat());
    if (!(await tx.guard.drain())) throw new Error("a query that the handlers did not await is still running");
    if (tx.guard.failure) throw tx.guard.failure;
    await this.close(tx, { key, earlierKey, token }, outcome);
    return outcome;
  }

  private async advance(tx: Transaction<Tx>, key: string, token: string): Promise<boolean> {
    const { order, version } = this.head;
    // A position remembers one entity.
    // Times need not agree with versions, so each entity gets a position too.
    const isOwnKey = version !== null && this.inside.some(({ handler, position }) => handler.by && position === key);
    return (!isOwnKey || (await advance(tx, digest(key, order.entity), token, order))) && advance(tx, key, token, order);
  }

  private async runHandler(tx: Transaction<Tx>, { handler, prepared }: Plan<Tx>, outcome: Outcome, changes: string[][]): Promise<void> {
    const wants_response = this.head.wants_response && !isState(this.head);
    tx.open();
    const scope = new Scope(tx, handler.name, this.notes);
    const value = await scope.run(() => handler.run(this.event, tx.forHandlers, prepared)).catch((error) => Promise.reject(tx.guard.failure ?? explained(error)));
    if (tx.guard.failure) throw tx.guard.failure;
    if (value instanceof Response && value.status >= (wants_response ? 500 : 400)) {
      throw new Error(`it returned the status ${value.status}; to fail, throw an error, Wait or Reject`);
    }
    if (wants_response && value !== undefined && value !== null) outcome.response = await writeResponse(value);
    if (isState(this.head) && handler.kind === "latest" && isChanges(value)) changes.push(value);
  }

  /** Implements `event.after`. */
  private call(task: Task, values: unknown[]): void {
    const scope = currentScope();
    const calls = scope && this.calls.get(scope.transaction);
    if (!scope || !calls || scope.transaction.guard.hasEnded) throw new Error("event.after works only while an each or latest handler of this event runs");
    if (this.head.action === "import") return;
    const { transaction, handler } = scope;
    const { source, id: event } = this.head;
    const [name] = [...this.setup.tasks].find(([, known]) => known === task) ?? [];
    if (name === undefined) throw transaction.guard.refuse("event.after takes a function that webhooks.task(name, fn) has returned");
    try {
      const written = writeCall({ task: name, arguments: values, number: calls.length, source, event });
      const id = callId(this.base, handler, name, calls.filter((call) => call.handler === handler && call.task === name).length);
      calls.push({ handler, task: name });
      transaction.guard.inPlace(async () => insertCall(transaction, id, written));
    } catch (error) {
      transaction.guard.failure ??= error;
      throw error;
    }
  }

  /** Writes the outcome to the receipts. Throws if a handler has ended the transaction. */
  private async close(tx: Transaction<Tx>, { key, earlierKey, token }: { key: string; earlierKey: string | null; token: string }, { ran, late, response }: Outcome): Promise<void> {
    const write = async (): Promise<boolean> => {
      // A `latest` request may have left calls of a fetched event.
      if (this.calls.get(tx)?.length || this.head.headers["sekali-origin"] === "fetch") this.pending = await readCalls(tx, this.base);
      const isLast = !earlierKey && this.head.action !== "rollback";
      return closeReceipt(tx, key, token, asciiJson({ ran, late, response }), isLast);
    };
    const problem = `the transaction ended before the commit, so nothing is stored. ${CATCHING}`;
    if (!(await write().catch((cause) => Promise.reject(new Error(problem, { cause }))))) {
      if (tx.dialect === "mysql") throw new Error(problem);
      // Every retry would store those writes again.
      throw new Reject("a handler has rolled back, so its later writes may be stored. Check them, and use a savepoint");
    }
    if (!earlierKey) return;
    const earlier = parseReceipt(await claimReceipt(tx, earlierKey, token));
    const known = namesIn(earlier);
    const added = (names: string[]): string[] => names.filter((name) => !known.includes(name));
    if (known.length > 0) await closeReceipt(tx, earlierKey, token, asciiJson({ ...earlier, ran: [...earlier.ran, ...added(ran)], late: [...earlier.late, ...added(late)] }));
  }

  /**
   * Returns the outcome that a receipt has stored, and finds the calls that are left.
   * Their handlers may be gone.
   */
  private async repeat(tx: Transaction<Tx>, key: string, stored: string | undefined): Promise<Outcome> {
    this.isOwnFault = true;
    if (stored === "") {
      throw new Error(
        `an earlier attempt committed only a part of its work, by a commit or a schema change in a handler. Undo that part, then delete the row ${key} from sekali_receipts`,
      );
    }
    this.pending = await readCalls(tx, this.base);
    if (stored === undefined) return nothing();
    const receipt = parseReceipt(stored);
    const known = namesIn(receipt);
    const missed = this.inside.map(({ handler }) => handler.name).filter((name) => known.length > 0 && !known.includes(name));
    return { ...nothing(), ...receipt, missed, duplicate: true };
  }

  /**
   * Runs the pending calls, and each `after` handler that has no mark yet.
   * One that fails does not hold up the others.
   */
  private async followUp(after: Plan<Tx>[]): Promise<void> {
    const failures: Failure[] = [];
    const attempt = (handler: string, work: () => Promise<void>): Promise<void> =>
      work().catch((error) => {
        failures.push({ error, handler });
      });
    for (const call of this.pending) await attempt(call.task, () => this.runTask(call));
    for (const plan of after) await attempt(plan.handler.name, () => this.runAfter(plan));

    const [first, ...later] = failures;
    if (first) {
      this.running = first.handler;
      this.laterFailures = later;
      throw first.error;
    }
  }

  private async runTask({ id, task, arguments: values }: Call): Promise<void> {
    const run = this.setup.tasks.get(task) as Task<unknown[]> | undefined;
    if (!run) throw new Error(`no task is named ${task}; register it again, or drop its calls with \`sekali-app tasks\``);
    await run(readEvent({ ...this.head, key: id }, this.body, this.event.after), ...values);
    await this.setup.begin((tx) => finishCall(tx, id));
    this.pending = this.pending.filter((call) => call.id !== id);
    this.outcome.tasks.push(task);
  }

  private async runAfter({ handler: { name, run }, failure }: Plan<Tx>): Promise<void> {
    const { key, first_key } = this.head;
    if ((await this.setup.begin((tx) => readReceipt(tx, digest(key, name)))) === undefined) {
      if (failure) throw failure.error;
      await run(this.event);
      await this.setup.begin(async (tx) => {
        for (const one of [key, first_key]) if (one) await openReceipt(tx, digest(one, name), "", "{}");
      });
    }
    this.outcome.ran.push(name);
  }

  private async blame(name: string, work: () => Promise<void>): Promise<void> {
    this.running = name;
    await work();
    this.running = null;
  }
}
