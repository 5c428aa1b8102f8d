-- What was changed for requests that carry a key, so that one that is repeated changes nothing more.

create table webhook_requests (
    token_id      text    not null,
    request_key   text    not null,
    -- A hash of the request, since a key belongs to one.
    request_hash  blob    not null,
    -- What the change came to, as JSON.
    outcome       text    not null,
    at_ms         bigint  not null,
    primary key (token_id, request_key)
);

create index webhook_requests_at on webhook_requests (at_ms);
