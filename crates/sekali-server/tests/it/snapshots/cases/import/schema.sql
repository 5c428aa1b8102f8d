create table customers (id text primary key, email text);
insert into customers values ('cus_1', 'old@example.com'), ('cus_gone', null);
create table invoices (id text primary key, status text);
create table ledger (event_id text);
