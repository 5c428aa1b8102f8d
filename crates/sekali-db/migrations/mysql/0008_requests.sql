-- What was changed for requests that carry a key, so that one that is repeated changes nothing more.

create table if not exists webhook_requests (
    token_id      varbinary(64) not null,
    request_key   varbinary(255) not null,
    -- A hash of the request, since a key belongs to one.
    request_hash  varbinary(64) not null,
    -- What the change came to, as JSON.
    outcome       mediumtext not null,
    at_ms         bigint  not null,
    primary key (token_id, request_key),
    key webhook_requests_at (at_ms)
) engine = innodb default character set = utf8mb4;
