// Express + PostgreSQL, the receiver that applies an event before it answers.
//
// One transaction inserts the event's row with `on conflict do nothing`, updates the document if the event is newer, and then
// adds one to its counter. It answers 200 after the commit, and for an event that was applied before.
// With REDIS_URL, it also holds a lock for the event in Redis (SET NX PX, 15 s), as many articles do, and answers 429 while
// another request holds it. The unique index makes that lock needless.
// The driver has the settings of express-handlers.mjs: statements are prepared, and `begin` and `commit` are pipelined.
// It keeps no body, no trace of duplicates and no attempts; if the process dies, nobody tries again but the sender.
import { Redis } from 'ioredis';
import { pipelinedPool, serve } from './common.mjs';

const redis = process.env.REDIS_URL && new Redis(process.env.REDIS_URL);
const pool = pipelinedPool();

const LOG = {
  name: 'log',
  text: `insert into processed_webhooks (event_id, entity_id, event_type) values ($1, $2, $3)
    on conflict (event_id) do nothing`,
};
const DOCUMENT = {
  name: 'document',
  text: `update documents set current_source_version = $2, summary = $3, updated_at = now()
    where entity_id = $1 and current_source_version < $2`,
};
const COUNTER = { name: 'counter', text: 'update counters set applied = applied + 1 where entity_id = $1' };

serve(async (req, res) => {
  const event = JSON.parse(req.body);
  const { entity_id: entity, source_version: version } = event.entity;
  const lock = `lock:webhook:${event.event_id}`;
  if (redis && !(await redis.set(lock, 'processing', 'PX', 15000, 'NX'))) return res.status(429).json({ outcome: 'in_progress' });
  try {
    const isNew = await apply(event, entity, version);
    res.json({ outcome: isNew ? 'processed' : 'duplicate' });
  } finally {
    if (redis) await redis.del(lock);
  }
});

async function apply(event, entity, version) {
  const client = await pool.connect();
  try {
    const [, log] = await Promise.all([client.query('begin'), client.query({ ...LOG, values: [event.event_id, entity, event.event_type] })]);
    const document = log.rowCount === 1 && (await client.query({ ...DOCUMENT, values: [entity, version, event.data.summary] }));
    const counter = document && document.rowCount === 1 && client.query({ ...COUNTER, values: [entity] });
    await Promise.all([counter, client.query('commit')]);
    return log.rowCount === 1;
  } catch (error) {
    await client.query('rollback');
    throw error;
  } finally {
    client.release();
  }
}
