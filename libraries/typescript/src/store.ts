/**
 * The library's two tables and their statements.
 * Every decision is made by a write, because a read on MySQL may see an old snapshot.
 */

import { hash } from "node:crypto";
import type { Dialect, Transaction } from "./database.js";
import type { Head } from "./event.js";

export type Tx = Pick<Transaction<object>, "dialect" | "execute" | "query">;

const RECEIPT_COLUMNS = "(id, token, created_at, outcome)";
const INTO_RECEIPTS = `into sekali_receipts ${RECEIPT_COLUMNS} values (?, ?, ?, ?)`;
const INSERT_POSITION = "insert into sekali_positions (id, token, entity, entity_order, time_order)";
const KEEP_TOKEN = "token = sekali_positions.token";

/** The token of a call that has not run yet. */
export const PENDING = "pending";

const nowSeconds = (): number => Math.floor(Date.now() / 1000);

export function digest(...parts: string[]): string {
  return hash("sha256", parts.join("\n"));
}

/** Writes JSON in ASCII, so that the column's character set does not matter. */
export function asciiJson(value: unknown): string {
  return JSON.stringify(value).replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Ends an insert into `sekali_positions`, on PostgreSQL and SQLite. */
function orMove(collation: string): string {
  return `on conflict (id) do update set token = excluded.token, entity = excluded.entity, entity_order = excluded.entity_order, time_order = excluded.time_order
    where case when sekali_positions.entity = excluded.entity then sekali_positions.entity_order ${collation} <= excluded.entity_order
    else sekali_positions.time_order ${collation} < excluded.time_order end`;
}

const OR_MOVE = { postgresql: orMove('collate "C"'), sqlite: orMove("") };

const IS_NEWER_ON_MYSQL = "case when entity = ? then cast(entity_order as binary) <= ? else cast(time_order as binary) < ? end";
/**
 * Each assignment sees the earlier ones. In this order, the condition has the same result for all
 * four. The event's entity, position and time are parameters, since MariaDB changes
 * `values(column)` when it assigns a `text`.
 */
const OR_MOVE_ON_MYSQL = `on duplicate key update entity_order = if(${IS_NEWER_ON_MYSQL}, ?, entity_order), entity = if(${IS_NEWER_ON_MYSQL}, ?, entity),
  time_order = if(${IS_NEWER_ON_MYSQL}, ?, time_order), token = if(${IS_NEWER_ON_MYSQL}, values(token), token)`;

/** A platform such as Supabase grants each new table to the roles of its public API. */
const REVOKE_PUBLIC = `do $$ declare command text; begin for command in
    select distinct 'revoke all on ' || table_name || ' from ' || grantee from information_schema.table_privileges
    where table_schema = current_schema() and table_name in ('sekali_receipts', 'sekali_positions')
        and grantee in ('PUBLIC', 'anon', 'authenticated')
loop execute command; end loop; end $$`;

export function schema(dialect: Dialect): string[] {
  const key = "id varchar(64) primary key, token varchar(32) not null";
  const receipts = `create table if not exists sekali_receipts (${key}, created_at bigint not null, outcome`;
  const positions = `create table if not exists sekali_positions (${key}, entity varchar(64) not null, entity_order text not null, time_order text not null)`;
  if (dialect === "mysql") return [`${receipts} longtext not null, index sekali_receipts_age (created_at)) engine = InnoDB`, `${positions} engine = InnoDB`];
  const tables = [`${receipts} text not null)`, "create index if not exists sekali_receipts_age on sekali_receipts (created_at)", positions];
  return dialect === "postgresql" ? [...tables, REVOKE_PUBLIC] : tables;
}

/**
 * Inserts a receipt, and returns whether its key is new.
 * A twin waits for the first transaction to end.
 */
export async function openReceipt(tx: Tx, id: string, token: string, outcome = ""): Promise<boolean> {
  const sql = tx.dialect === "mysql" ? `insert ignore ${INTO_RECEIPTS}` : `insert ${INTO_RECEIPTS} on conflict do nothing`;
  return (await tx.execute(sql, [id, token, nowSeconds(), outcome])) === 1;
}

/** What the usual event writes together with its receipt. Both are ids. */
interface Opening {
  /** The default lock. */
  lock: string | undefined;
  position: string | undefined;
}

/** Each part selects from the one before it, so they run in this order. */
function openingSql({ lock, position }: Opening): string {
  const locked = lock ? `${insertOrUpdateLock("postgresql")} ${KEEP_TOKEN} returning 1` : "select";
  const moved = position ? `${INSERT_POSITION} select ?, ?, ?, ?, ? from receipt ${OR_MOVE.postgresql} returning 1` : "select from receipt";
  return `with locked as (${locked}),
  receipt as (insert into sekali_receipts ${RECEIPT_COLUMNS} select ?, ?, ?, '' from locked on conflict do nothing returning 1),
  moved as (${moved})
  select true as written from receipt union all select true from moved`;
}

/**
 * Does the work of `lockKeepingToken`, `openReceipt` and `advance` in one statement, on PostgreSQL.
 * A known key moves no position.
 */
export async function openAtOnce(tx: Tx, key: string, token: string, { lock, position }: Opening, order: Head["order"]): Promise<{ isNew: boolean; isNewest: boolean }> {
  const values = [...(lock ? [lock, ""] : []), key, token, nowSeconds(), ...(position ? [position, token, order.entity, order.position, order.time] : [])];
  const written = await tx.query(openingSql({ lock, position }), values);
  return { isNew: written.length > 0, isNewest: written.length > 1 };
}

/**
 * Stores the outcome. Returns false if the receipt is gone, because its transaction was rolled
 * back.
 */
export async function closeReceipt(tx: Tx, id: string, token: string, outcome: string, isLast = false): Promise<boolean> {
  return (await tx.execute("update sekali_receipts set outcome = ? where id = ? and token = ?", [outcome, id, token], isLast)) === 1;
}

export async function readReceipt(tx: Tx, id: string): Promise<string | undefined> {
  const [row] = await tx.query("select outcome from sekali_receipts where id = ?", [id]);
  return row ? String(Object.values(row)[0]) : undefined;
}

/** Gives a receipt this transaction's token, which locks it, and reads it. */
export async function claimReceipt(tx: Tx, id: string, token: string): Promise<string | undefined> {
  const count = await tx.execute("update sekali_receipts set token = ? where id = ?", [token, id]);
  return count === 1 ? readReceipt(tx, id) : undefined;
}

/**
 * Returns whether an earlier handler has stored the key.
 * A mark tells the keys that the library adds.
 */
export async function wasForwarded(tx: Tx, table: string, onceKey: string): Promise<boolean> {
  const mark = digest("once", onceKey);
  const known = await tx.query(`select idempotency_key from ${table} where idempotency_key = ?`, [onceKey]);
  if (known.length > 0) return (await readReceipt(tx, mark)) === undefined;
  await tx.execute(`insert into ${table} (idempotency_key) values (?)`, [onceKey]);
  await openReceipt(tx, mark, "", "{}");
  return false;
}

/**
 * Holds a lock until the transaction ends.
 * The row changes, so a waiter with an older snapshot has to start again.
 */
export async function lock(tx: Tx, id: string, token: string): Promise<void> {
  await tx.execute(`${insertOrUpdateLock(tx.dialect)} token = ?`, [id, token, token]);
}

/**
 * Takes a lock as `lock` does, but makes no `prepare` run again. A new row gets an empty token.
 */
export async function lockKeepingToken(tx: Tx, id: string): Promise<void> {
  await tx.execute(`${insertOrUpdateLock(tx.dialect)} ${KEEP_TOKEN}`, [id, ""]);
}

function insertOrUpdateLock(dialect: Dialect): string {
  const orUpdate = dialect === "mysql" ? "on duplicate key update" : "on conflict (id) do update set";
  return `${INSERT_POSITION} values (?, ?, '', '', '') ${orUpdate}`;
}

/** Returns a lock's last committed token. A missing row counts as an empty token. */
export async function readLockToken(tx: Tx, id: string): Promise<string> {
  const [row] = await tx.query("select token from sekali_positions where id = ?", [id]);
  return row ? String(Object.values(row)[0]) : "";
}

/**
 * Takes a lock as `lock` does. Returns false if another event has changed its token since
 * `readLockToken` returned `seen`.
 */
export async function lockIfUnchanged(tx: Tx, id: string, token: string, seen: string): Promise<boolean> {
  if (seen === "") await lockKeepingToken(tx, id);
  return (await tx.execute("update sekali_positions set token = ? where id = ? and token = ?", [token, id, seen])) === 1;
}

/** Moves a position to this event and locks it. Returns false if a newer event has it. */
export async function advance(tx: Tx, id: string, token: string, { entity, position, time }: Head["order"]): Promise<boolean> {
  const insert = `${INSERT_POSITION} values (?, ?, ?, ?, ?)`;
  const place = [entity, position, time];
  if (tx.dialect !== "mysql") return (await tx.execute(`${insert} ${OR_MOVE[tx.dialect]}`, [id, token, ...place])) === 1;

  // MySQL counts 1 for an insert and 2 for an update. Some drivers also count 1 for a refused
  // update, so the statement has the row twice, with different tokens. A new position then counts
  // 3, a moved one 4, and a late event at most 2.
  const rows = [id, "", ...place, id, token, ...place];
  const moves = [...place, position, ...place, entity, ...place, time, ...place];
  return (await tx.execute(`${insert}, (?, ?, ?, ?, ?) ${OR_MOVE_ON_MYSQL}`, [...rows, ...moves])) > 2;
}

export function pruneSome(tx: Tx, beforeSeconds: number): Promise<number> {
  const old = `select id from sekali_receipts where created_at < ? and token <> '${PENDING}' limit 1000`;
  return tx.execute(`delete from sekali_receipts where id in (select id from (${old}) as old_ones)`, [beforeSeconds]);
}

const EMPTY_LOCKS = "from sekali_positions where token = '' and entity = ''";

/** Returns the ids of the next locks whose token is empty. Such a row means the same as none. */
export async function readEmptyLocks(tx: Tx, afterId: string): Promise<string[]> {
  const rows = await tx.query(`select id ${EMPTY_LOCKS} and id > ? order by id limit 500`, [afterId]);
  return rows.map((row) => String(Object.values(row as object)[0]));
}

/** Takes ids, because on MySQL a `delete` locks every row that it scans. */
export async function deleteEmptyLocks(tx: Tx, ids: string[]): Promise<void> {
  await tx.execute(`delete ${EMPTY_LOCKS} and id in (${ids.map(() => "?").join(", ")})`, ids);
}
