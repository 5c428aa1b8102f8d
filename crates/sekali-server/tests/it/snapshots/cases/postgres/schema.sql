create table orders (id text, status text);
alter table orders enable row level security;
