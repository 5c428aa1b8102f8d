// The package as npm and the compiler see it.
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { expect, test } from "vitest";

const manifest = JSON.parse(readFileSync("node_modules/sekali-app/package.json", "utf8"));

function compile(file) {
  const flags = ["--noEmit", "--strict", "--skipLibCheck", "--target", "es2025", "--types", "node", "--module", "esnext", "--moduleResolution", "bundler"];
  return spawnSync("node_modules/.bin/tsc", [...flags, file], { encoding: "utf8" });
}

test("each subpath has types", () => {
  const lines = Object.keys(manifest.exports).map((path, index) => `export * as part${index} from "${join("sekali-app", path)}";`);
  writeFileSync("subpaths.ts", lines.join("\n"));
  expect(compile("subpaths.ts")).toMatchObject({ stdout: "", status: 0 });
});

// TypeScript 7 no longer has this mode, so no compiler checks it here.
test('the moduleResolution "node", which ignores `exports`, is given the same types', () => {
  const { ".": main, ...subpaths } = manifest.exports;
  expect(manifest.types).toBe(main.types);
  expect(manifest.typesVersions["*"]).toEqual(Object.fromEntries(Object.entries(subpaths).map(([path, { types }]) => [join(path), [types]])));
});

test("handlers take Stripe's types, and those without types compile as before", () => {
  expect(compile("payloads.ts")).toMatchObject({ stdout: "", status: 0 });
});

/** Writes a package that has only a manifest, and returns its archive. */
function pack(folder, fields) {
  const root = join(folder, fields.name);
  mkdirSync(join(root, "package"), { recursive: true });
  writeFileSync(join(root, "package/package.json"), JSON.stringify(fields));
  execFileSync("tar", ["-czf", "package.tgz", "package"], { cwd: root });
  return join(root, "package.tgz");
}

test.each([
  ["0.33.0", false],
  ["0.34.0", true],
  ["1.0.0-beta.1-fd5d1e8", true],
  ["1.0.0-rc.6", true],
])("npm accepts Drizzle %s beside the library: %s", (version, isAccepted) => {
  const folder = resolve(mkdtempSync("npm-"));
  writeFileSync(join(folder, "package.json"), '{ "name": "shop", "private": true }');
  const { name, peerDependencies, peerDependenciesMeta } = manifest;
  const archives = [pack(folder, { name: "drizzle-orm", version }), pack(folder, { name, version: manifest.version, peerDependencies, peerDependenciesMeta })];

  const flags = ["--offline", "--no-audit", "--no-fund", "--no-update-notifier", "--cache", join(folder, "cache")];
  // With a local archive, npm names the conflict and drops Drizzle, but still succeeds.
  const { stderr } = spawnSync("npm", ["install", ...flags, ...archives], { cwd: folder, encoding: "utf8" });
  expect(stderr.includes("ERESOLVE"), stderr).toBe(!isAccepted);
  if (isAccepted) expect(readdirSync(join(folder, "node_modules"))).toEqual(expect.arrayContaining(["drizzle-orm", name]));
});
