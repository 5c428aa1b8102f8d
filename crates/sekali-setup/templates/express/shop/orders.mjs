import { Reject, Wait } from "sekali-app";
import { pool } from "./pool.mjs";

/**
 * Records a payment. Only an order's first one moves the stock.
 *
 * @param {string} orderId
 * @param {string} paymentId
 * @param {string | number} amount PostgreSQL compares it as a decimal
 * @param {string} currency
 */
export async function payOrder(orderId, paymentId, amount, currency) {
  const [order] = (await pool.query("select *, total = $2 as fits from orders where id = $1", [orderId, amount])).rows;
  if (!order) throw new Wait(`the order ${orderId} is not there yet`);
  if (!order.fits || order.currency !== currency) {
    throw new Reject(`${amount} ${currency} was paid, but ${orderId} costs ${order.total} ${order.currency}`);
  }
  await pool.query("insert into payments (id, order_id) values ($1, $2) on conflict do nothing", [paymentId, orderId]);
  const paid = await pool.query("update orders set status = 'paid' where id = $1 and status = 'pending'", [orderId]);
  if (paid.rowCount === 0) return;
  // Subtract in SQL: other orders of this product run at the same time.
  await pool.query("update products set stock = stock - $1 where id = $2", [order.quantity, order.product_id]);
}
