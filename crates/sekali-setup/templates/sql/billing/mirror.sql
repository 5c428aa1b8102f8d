-- Sekali's copy of a subscription, also one that has ended. Only Sekali writes it.
-- Times are in UTC. On MySQL and MariaDB, write `datetime` for `timestamp`, which ends in 2038.
create table stripe_subscriptions (
    id                   varchar(255) primary key, -- sub_…
    customer             varchar(255),
    price                varchar(255),
    product              varchar(255),
    status               varchar(255),
    quantity             integer,
    current_period_end   timestamp null,
    cancel_at            timestamp null,
    cancel_at_period_end boolean,
    trial_end            timestamp null,
    created              timestamp null,
    data                 json not null -- the whole object
);
create index stripe_subscriptions_customer on stripe_subscriptions (customer);
create index stripe_subscriptions_price on stripe_subscriptions (price);
create index stripe_subscriptions_product on stripe_subscriptions (product);
