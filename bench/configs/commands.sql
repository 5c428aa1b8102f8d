create table customers (id varchar(64) primary key, email text, data json);
create table subscriptions (id varchar(64) primary key, status text, customer_id varchar(64) not null,
    foreign key (customer_id) references customers (id));
create table invoices (id varchar(64) primary key, status text, customer_id varchar(64), data json);
create table invoice_lines (invoice_id varchar(64), id varchar(64), amount bigint, primary key (invoice_id, id),
    foreign key (invoice_id) references invoices (id) on delete cascade);
create table products (id varchar(64) primary key, name text);
create table currencies (code varchar(3) primary key);
create table ledger (invoice_id varchar(64), currency varchar(3) not null);
insert into currencies values ('usd');
