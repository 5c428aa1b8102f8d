create table products (
    id    varchar(255) primary key,
    stock integer not null
);

-- Create an order before the payment, and give its id to the gateway.
create table orders (
    id         varchar(255) primary key,
    product_id varchar(255) not null references products (id),
    quantity   integer not null,
    total      decimal(14, 2) not null,
    currency   varchar(3) not null,
    status     varchar(32) not null default 'pending'
);

-- An order with two of these was paid twice, and needs a refund.
create table payments (
    id       varchar(255) primary key, -- of the gateway
    order_id varchar(255) not null references orders (id)
);
