import { defineConfig } from "drizzle-kit";

export default defineConfig({
  dialect: "postgresql",
  schema: ["./lib/sekali.ts", "./lib/billing.ts"],
  dbCredentials: { url: process.env.DATABASE_URL ?? "" },
});
