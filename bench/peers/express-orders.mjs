// Express + PostgreSQL, the receiver that writes an order with its items before it answers.
//
// One transaction: the event's id with `on conflict do nothing`; the order with its customer's key, if the event is newer; then
// the items that left are deleted and the others upserted, each in one statement.
// It keeps no body, no trace of duplicates and no attempts, and an order whose customer is unknown fails.
import { pipelinedPool, serve } from './common.mjs';

/**
 * @typedef {{ sku: string, quantity: number, price: string }} Item
 * @typedef {object} OrderEvent
 * @property {string} event_id
 * @property {{ entity_id: string, source_version: number }} entity
 * @property {{ customer: string, summary: string, items: Item[] }} data
 */

const pool = pipelinedPool();

const LOG = { name: 'log', text: 'insert into processed_webhooks values ($1) on conflict do nothing' };
const ORDER = {
  name: 'order',
  text: `insert into orders (code, version, customer_id, summary) values ($1, $2, (select id from customers where code = $3), $4)
    on conflict (code) do update set version = excluded.version, customer_id = excluded.customer_id, summary = excluded.summary
    where orders.version < excluded.version returning id`,
};
const LEFT = { name: 'left', text: 'delete from items where order_id = $1 and sku <> all ($2)' };
const ITEMS = {
  name: 'items',
  text: `insert into items (order_id, sku, quantity, price) select $1, * from unnest($2::text[], $3::integer[], $4::numeric[])
    on conflict (order_id, sku) do update set quantity = excluded.quantity, price = excluded.price`,
};

/**
 * Runs the transaction, and returns whether the event is new.
 * @param {import('pg').PoolClient} client
 * @param {OrderEvent} event
 * @returns {Promise<boolean>}
 */
async function write(client, { event_id, entity, data }) {
  const [, log] = await Promise.all([client.query('begin'), client.query({ ...LOG, values: [event_id] })]);
  const isNew = log.rowCount === 1;
  const values = [entity.entity_id, entity.source_version, data.customer, data.summary];
  const [order] = isNew ? (await client.query({ ...ORDER, values })).rows : [];

  const last = [];
  if (order) {
    const skus = data.items.map((item) => item.sku);
    const [quantities, prices] = [data.items.map((item) => item.quantity), data.items.map((item) => item.price)];
    last.push(client.query({ ...LEFT, values: [order.id, skus] }), client.query({ ...ITEMS, values: [order.id, skus, quantities, prices] }));
  }
  await Promise.all([...last, client.query('commit')]);
  return isNew;
}

/**
 * @param {import('express').Request} req
 * @param {import('express').Response} res
 * @returns {Promise<void>}
 */
async function handle(req, res) {
  const client = await pool.connect();
  try {
    const isNew = await write(client, JSON.parse(req.body));
    res.json({ outcome: isNew ? 'processed' : 'duplicate' });
  } catch (error) {
    await client.query('rollback');
    throw error;
  } finally {
    client.release();
  }
}

serve(handle);
