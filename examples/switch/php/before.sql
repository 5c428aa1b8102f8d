create table webhook_idempotency_keys (
    idempotency_key varchar(255) primary key,
    event_type varchar(64) not null,
    status varchar(20) not null, -- processing, completed or failed
    response_code int,
    response_body json
);
