create table orders (id text primary key, status text check (status <> 'wrong'));
