// Applies one event with once(). Prints each stage, and continues after a line of input.
import { createInterface } from "node:readline";
import pg from "pg";
import { once } from "./once.mjs";

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const transaction = new pg.Client(process.env.DATABASE_URL);
await transaction.connect();
await transaction.query("begin");
console.log("begun");
if (await once(transaction, process.argv[2])) await transaction.query("insert into ledger values ('e')");
console.log("written");
await lines.next();
await transaction.query("commit");
console.log("committed");
await lines.next();
await transaction.end();
