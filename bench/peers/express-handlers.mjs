// The work of express-apply.mjs as a handler behind Sekali. The library's receipt replaces the lock and the event's row.
import cluster from 'node:cluster';
import express from 'express';
import pg from 'pg';
import { Handlers } from 'sekali-app';
import { withPg } from 'sekali-app/pg';

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: Number(process.env.POOL ?? 10), pipeline: true });
// It serves no pages, so events may take the whole pool, as they do in express-apply.mjs.
const webhooks = new Handlers({ secret: process.env.WEBHOOK_SECRET, database: withPg(pool, { prepare: true }), connections: pool.options.max });

const DOCUMENT = { name: 'document', text: 'update documents set current_source_version = $2, summary = $3, updated_at = now() where entity_id = $1' };
const COUNTER = { name: 'counter', text: 'update counters set applied = applied + 1 where entity_id = $1' };

webhooks.latest('research', '*', async function keepDocument(event, tx) {
  await tx.query({ ...DOCUMENT, values: [event.entity, event.version, event.payload.data.summary] });
  await tx.query({ ...COUNTER, values: [event.entity] });
});

if (cluster.isPrimary) {
  await webhooks.migrate();
  for (let worker = 0; worker < Number(process.env.WORKERS); worker++) cluster.fork();
} else {
  express().disable('x-powered-by').post('/hooks/research', webhooks.express).listen(Number(process.env.PORT), '127.0.0.1');
}
