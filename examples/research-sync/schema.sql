-- The tables that the research source keeps up to date. They are yours: add columns, indexes and triggers as you like.
-- MySQL and MariaDB each run one of the comments at the end of a table. It makes keys case-sensitive.
create table if not exists research_documents (
    entity_id              varchar(128) primary key,
    current_source_version bigint       not null,
    source_url             text         not null,
    source_content_hash    varchar(128) not null,
    title                  text,
    summary                text,
    authors                text,
    citations              text,
    published_at           varchar(40),
    last_event_id          varchar(255) not null,
    updated_at             varchar(40)  not null
) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;

create table if not exists research_authors (
    entity_id varchar(128) not null,
    position  integer      not null,
    name      text,
    primary key (entity_id, position),
    foreign key (entity_id) references research_documents (entity_id) on delete cascade
) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;

create table if not exists research_citations (
    entity_id     varchar(128) not null,
    position      integer      not null,
    text          text,
    reference_url text,
    primary key (entity_id, position),
    foreign key (entity_id) references research_documents (entity_id) on delete cascade
) /*!80017 collate utf8mb4_0900_bin */ /*M! collate utf8mb4_nopad_bin */;
