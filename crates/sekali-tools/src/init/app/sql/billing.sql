-- A user's plan and credits. Link it to your user, and create it together with the customer at Stripe.
create table customers (
    id      varchar(255) primary key, -- cus_…
    email   varchar(255) not null,
    plan    varchar(32) not null default 'free',
    credits integer not null default 0
);

create table subscriptions (
    id          varchar(255) primary key, -- sub_…
    customer_id varchar(255) not null references customers (id),
    plan        varchar(32) not null,
    status      varchar(32) not null
);
create index subscriptions_customer on subscriptions (customer_id);

create table credit_packs (
    id          varchar(255) primary key, -- of the Checkout Session
    customer_id varchar(255) not null references customers (id),
    credits     integer not null
);
