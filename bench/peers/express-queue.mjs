// Express + pg-boss, the receiver that queues an event, answers, and applies it in a worker.
//
// The job's id comes from the event's, so a duplicate queues nothing. A worker takes jobs in batches. Each has its own
// transaction with the statements of express-apply.mjs, because a job may run twice.
import { createHash } from 'node:crypto';
import cluster from 'node:cluster';
import { PgBoss } from 'pg-boss';
import { pipelinedPool, serve } from './common.mjs';

/** @import { Job } from 'pg-boss' */

/**
 * @typedef {object} DocumentEvent
 * @property {string} event_id
 * @property {string} event_type
 * @property {{ entity_id: string, source_version: number }} entity
 * @property {{ summary: string }} data
 */

const QUEUE = 'webhooks';
const connection = { connectionString: process.env.DATABASE_URL, max: Number(process.env.POOL ?? 10) };
const pool = pipelinedPool();
const boss = new PgBoss(connection).on('error', console.error);

const LOG = { name: 'log', text: 'insert into processed_webhooks (event_id, entity_id, event_type) values ($1, $2, $3) on conflict do nothing' };
const DOCUMENT = {
  name: 'document',
  text: 'update documents set current_source_version = $2, summary = $3, updated_at = now() where entity_id = $1 and current_source_version < $2',
};
const COUNTER = { name: 'counter', text: 'update counters set applied = applied + 1 where entity_id = $1' };

/**
 * @param {Job<DocumentEvent>} job
 * @returns {Promise<void>}
 */
async function apply({ data: { event_id, event_type, entity, data } }) {
  const client = await pool.connect();
  try {
    const [, log] = await Promise.all([client.query('begin'), client.query({ ...LOG, values: [event_id, entity.entity_id, event_type] })]);
    const document = log.rowCount === 1 && (await client.query({ ...DOCUMENT, values: [entity.entity_id, entity.source_version, data.summary] }));
    const counter = document && document.rowCount === 1 && client.query({ ...COUNTER, values: [entity.entity_id] });
    await Promise.all([counter, client.query('commit')]);
  } catch (error) {
    await client.query('rollback');
    throw error;
  } finally {
    client.release();
  }
}

// The primary creates the tables before it forks.
await boss.start();
if (cluster.isPrimary) await boss.createQueue(QUEUE);
if (cluster.isWorker || process.env.WORKERS === '1') {
  await boss.work(QUEUE, { batchSize: 1000, pollingIntervalSeconds: 0.5 }, (/** @type {Job<DocumentEvent>[]} */ jobs) => Promise.all(jobs.map(apply)).then(() => {}));
}
serve(async (req, res) => {
  const event = JSON.parse(req.body);
  const isNew = await boss.send(QUEUE, event, { id: createHash('md5').update(event.event_id).digest('hex') });
  res.status(isNew ? 202 : 200).json({ outcome: isNew ? 'accepted' : 'duplicate' });
});
