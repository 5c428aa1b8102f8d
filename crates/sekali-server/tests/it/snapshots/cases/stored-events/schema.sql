create table people (id text primary key, email text);
create table items (sku text, cart text, primary key (cart, sku));
insert into items values ('from-before-sekali', 'c1');
create table users (customer text primary key, status text);
