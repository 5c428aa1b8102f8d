-- concurrently
create index concurrently if not exists webhook_variants_open on webhook_variants (decision, id);
