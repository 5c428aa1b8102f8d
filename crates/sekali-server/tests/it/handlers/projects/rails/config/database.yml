# DATABASE_URL has the rest.
development:
  pool: 5
  timeout: 5000

test:
  adapter: sqlite3
  database: db/test.sqlite3
