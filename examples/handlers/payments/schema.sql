create table inventory (sku text primary key, stock integer not null);
create table orders (id text primary key, sku text not null references inventory, status text not null default 'PENDING');
