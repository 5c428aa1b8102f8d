create table subscriptions (id text primary key, status text);
create table copies (id text primary key, status text);
