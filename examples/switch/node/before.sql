create table processed_webhooks (
    id serial primary key,
    event_id varchar(128) not null unique,
    order_id varchar(64) not null,
    status varchar(32) not null -- of the payment
);
