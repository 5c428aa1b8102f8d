delete from orders;
delete from inventory;
insert into inventory values ('book', 10);
insert into orders (id, sku) values ('o-1', 'book'), ('o-2', 'book');
