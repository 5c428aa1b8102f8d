-- The tables of real.toml. `revision` is the number of the event that wrote the row.
create table if not exists invoices (id varchar(64) primary key, revision bigint, customer text, email text, status text, total bigint)
    /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;
create table if not exists shop_orders (id bigint primary key, revision bigint, email text, status text, total numeric(12, 2), note text);
create table if not exists pull_requests (id bigint primary key, revision bigint, author text, state text, title text, head text);
