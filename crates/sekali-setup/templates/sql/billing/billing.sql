-- A user's plan and credits. Link it to your user, and create it together with the customer at Stripe.
create table customers (
    id              varchar(255) primary key, -- cus_…
    email           varchar(255) not null,
    plan            varchar(32) not null default 'free',
    subscription_id varchar(255), -- the one that pays for the plan
    credits         integer not null default 0
);

create table credit_packs (
    id          varchar(255) primary key, -- of the Checkout Session
    customer_id varchar(255) not null references customers (id),
    credits     integer not null
);
