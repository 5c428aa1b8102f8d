
create table if not exists balances (account text primary key, amount integer not null);
insert into balances (account, amount) values ('shop', 0) on conflict do nothing;
