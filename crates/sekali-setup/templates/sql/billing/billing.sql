-- A user's plan and credits. Link it to your user, and create it together with the customer at Stripe.
create table customers (
    id      varchar(255) primary key, -- cus_…
    email   varchar(255) not null,
    plan    varchar(32) not null default 'free',
    credits integer not null default 0 -- negative if spent credits were refunded
);

-- The credits that are booked for a purchase. Never delete a row, or its purchase is granted again.
create table credit_grants (
    id      varchar(255) primary key, -- cs_… or in_…
    credits integer not null
);
