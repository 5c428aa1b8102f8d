-- How `body` is compressed: 'zstd', or null if it has the bytes as they arrived.
alter table webhook_payloads add column encoding text;
-- The length of a compressed body as it arrived.
alter table webhook_payloads add column raw_bytes integer;
