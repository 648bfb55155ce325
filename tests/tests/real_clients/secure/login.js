// Tries ioredis or node-redis with TLS and a user: login.js PLAN HOST PORT.
//
// PLAN is the JSON of `Plan` in secure.rs. Prints a JSON array with "ok" or the errors of each attempt.

import { strict as assert } from "node:assert";
import { readFileSync } from "node:fs";

const [plan, host, port] = [JSON.parse(process.argv[2]), process.argv[3], Number(process.argv[4])];

// ioredis warns on each connection that its user may not run INFO.
console.warn = () => {};

// Neither client reconnects, so that a failed login ends the attempt.
async function ioredis(login, ca) {
  const { default: Redis } = await import("ioredis");
  const options = { ...login, tls: { ca }, protocol: plan.resp };
  return plan.is_cluster
    ? new Redis.Cluster([{ host, port }], { redisOptions: options, lazyConnect: true, clusterRetryStrategy: null })
    : new Redis({ host, port, ...options, lazyConnect: true, retryStrategy: null });
}

async function nodeRedis(login, ca) {
  const { createClient, createCluster } = await import("redis");
  const url = `rediss://${host}:${port}`;
  const options = { ...login, socket: { tls: true, ca, reconnectStrategy: false } };
  return plan.is_cluster
    ? createCluster({ rootNodes: [{ url }], defaults: options, RESP: plan.resp })
    : createClient({ url, ...options, RESP: plan.resp });
}

async function outcome({ password, ca, keys }) {
  const create = plan.client === "ioredis" ? ioredis : nodeRedis;
  const client = await create({ username: plan.client, password }, readFileSync(ca));
  // The cause of a failed connection arrives as an event.
  const errors = new Set();
  for (const event of ["error", "node error"]) client.on(event, (error) => errors.add(error.message));
  try {
    await client.connect();
    for (const key of keys) await client.set(key, key);
    assert.deepEqual(await Promise.all(keys.map((key) => client.get(key))), keys);
  } catch (error) {
    errors.add(error.message);
  }
  return [...errors].join("; ") || "ok";
}

const outcomes = [];
for (const attempt of plan.attempts) outcomes.push(await outcome(attempt));
// Open connections would keep the process alive.
process.stdout.write(`${JSON.stringify(outcomes)}\n`, () => process.exit());
