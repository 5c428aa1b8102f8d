#!/usr/bin/env node
// Runs the binary from the package for this platform, which npm picks from the optional
// dependencies.

const { spawn } = require("node:child_process");
const { readFileSync } = require("node:fs");
const { constants } = require("node:os");
const { join } = require("node:path");

/** @type {NodeJS.Signals[]} */
const FORWARDED_SIGNALS = ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM"];

/**
 * @param {string} message
 * @returns {never}
 */
function fail(message) {
  console.error(`sekali: ${message}`);
  process.exit(1);
}

/** @returns {string} */
function findBinary() {
  /** @type {{optionalDependencies: Record<string, string>}} */
  const manifest = JSON.parse(readFileSync(join(__dirname, "package.json"), "utf8"));
  const supported = Object.keys(manifest.optionalDependencies).map((name) => name.replace("sekali-", ""));
  const platform = `${process.platform}-${process.arch}`;
  if (!supported.includes(platform)) {
    fail(`there is no binary for ${platform}, only for ${supported.join(", ")}. Use a Linux container, or WSL on Windows.`);
  }
  try {
    return require.resolve(`sekali-${platform}/sekali`);
  } catch {
    return fail(`the package sekali-${platform} is missing. Install it, or reinstall sekali with --include=optional.`);
  }
}

const binary = findBinary();
// Listen first: a signal just after the spawn would otherwise leave the binary running.
for (const signal of FORWARDED_SIGNALS) {
  process.on(signal, () => child.kill(signal));
}
const child = spawn(binary, process.argv.slice(2), { stdio: "inherit" });
child.on("error", (error) => fail(`could not run ${binary}: ${error.message}`));
child.on("exit", (code, signal) => {
  if (signal === null) {
    process.exit(code ?? 1);
  }
  // End by the same signal. The exit code covers those that Node ignores, such as SIGPIPE.
  process.exitCode = 128 + constants.signals[signal];
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
});
