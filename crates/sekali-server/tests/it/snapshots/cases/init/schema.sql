create table customers (id integer primary key, stripe_id text not null unique, email text, nickname text);
create table orders (id text primary key, status text not null, total decimal(12, 2));
