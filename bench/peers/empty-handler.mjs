// One empty `latest` handler in the TypeScript library, with the driver's defaults. `bench/run counts` counts its round trips.
import express from 'express';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { Handlers } from 'sekali-app';
import { withMysql2 } from 'sekali-app/mysql2';
import { withPg } from 'sekali-app/pg';

const url = String(process.env.DATABASE_URL).replace(/\?.*/, '');
/** @type {import('sekali-app').Database<object>} */
const database = url.startsWith('mysql') ? withMysql2(mysql.createPool(url)) : withPg(new pg.Pool({ connectionString: url }));
const webhooks = new Handlers({ secret: process.env.WEBHOOK_SECRET, database });

webhooks.latest('research', '*', async function nothing() {});

await webhooks.migrate();
express().post('/hooks/research', webhooks.express).listen(Number(process.env.PORT), '127.0.0.1');
