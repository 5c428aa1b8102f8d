create index webhook_variants_open on webhook_variants (decision, id);
