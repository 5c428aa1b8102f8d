development:
  url: <%= ENV.fetch("DATABASE_URL").sub(/\Asqlite:/, "sqlite3:") %>
  pool: 5
  timeout: 5000
