create table orders (id varchar(40) collate utf8mb4_general_ci primary key, status varchar(20));
