create table people (id text primary key, email text);
create table items (sku text primary key, cart text);
insert into items values ('from-before-sekali', 'c1');
create table users (customer text primary key, status text);
