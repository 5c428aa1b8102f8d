import pg from "pg";

// If your application has a pool, export that one. Only its queries go into an event's transaction.
export const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on("error", console.error);
