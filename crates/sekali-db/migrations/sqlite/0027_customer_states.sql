-- What fetch_customers needs.

-- The reasons to read a customer from the provider's API. A row goes once a state has answered it.
create table webhook_customer_reads (
    -- A random number.
    id           bigint not null primary key,
    source       text not null,
    scope        text not null,
    -- Null while only the object linked_id is known, which names the customer.
    customer_id  text,
    linked_id    text,
    -- The event that has asked for the read. Null after a refresh that failed.
    inbox_seq    bigint,
    -- JSON: what the state has to show of that event.
    expected     text,
    asked_at     bigint not null,
    -- Null once Sekali has given up. While a read runs, this is the end of its lease.
    due_at       bigint,
    -- How many states did not show the event's change.
    stale_reads  bigint not null default 0,
    -- Why the last read failed, or why Sekali has given up.
    problem      text
);
create index webhook_customer_reads_due on webhook_customer_reads (source, due_at);
create index webhook_customer_reads_customer on webhook_customer_reads (customer_id);
create index webhook_customer_reads_event on webhook_customer_reads (inbox_seq);

-- Until when the reads of a source's customers have used up its share of the provider's rate limit.
alter table webhook_reconciliations add column reads_paid_until bigint not null default 0;
-- The position of the last read of a customer, in nanoseconds UTC.
alter table webhook_reconciliations add column last_read_position bigint not null default 0;

-- What the handlers returned for a customer's state.
alter table webhook_outbox add column handler_response text;
