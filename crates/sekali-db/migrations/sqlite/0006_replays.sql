-- What operators have applied or handed on anew. The row is the whole state of a replay: whoever moves its place does the next events.

create table webhook_replays (
    id              text not null primary key,
    started_by      text not null,
    reason          text not null,
    -- Which events, as JSON.
    filter          text not null,
    -- A filter of jq that has to hold for their bodies.
    payload_filter  text,
    -- null: they are applied again.
    destination     text,
    -- Whether finished events are applied again, too.
    forced          bigint not null,
    per_second      bigint not null,
    status          text not null,
    -- The next event that is looked at, and the first that is not meant any more.
    next_seq        bigint not null,
    end_seq         bigint not null,
    replayed        bigint not null default 0,
    -- Events that match and could not be replayed.
    passed_over     bigint not null default 0,
    started_at      bigint not null,
    -- When the next events may be done.
    due_at          bigint not null,
    ended_at        bigint
);
