// Checks one JavaScript library: checks.js LIBRARY URL URL URL. libraries.rs describes the output.

import { readFileSync } from "node:fs";
import { inspect } from "node:util";

import { connectRedis, keyv } from "./caches.js";
import { rateLimiterFlexible, rateLimitRedis } from "./limiters.js";
import { redlock } from "./locks.js";

// For each library: its packages, and a function that returns its checks by name.
const LIBRARIES = {
  "connect-redis": [["connect-redis"], connectRedis],
  "@keyv/redis": [["@keyv/redis"], keyv],
  redlock: [["redlock4", "redlock"], redlock],
  "rate-limiter-flexible": [["rate-limiter-flexible"], rateLimiterFlexible],
  "rate-limit-redis": [["rate-limit-redis"], rateLimitRedis],
};

function version(name) {
  const manifest = readFileSync(new URL(`node_modules/${name}/package.json`, import.meta.url));
  return JSON.parse(manifest).version.replace(/^v/, "");
}

const [packages, start] = LIBRARIES[process.argv[2]];
const checks = {};
for (const [name, check] of Object.entries(await start())) {
  checks[name] = await check().then(() => "ok", inspect);
}
const report = JSON.stringify({ version: packages.map(version).join(", "), checks });
// Open connections would keep the process alive.
process.stdout.write(`${report}\n`, () => process.exit());
