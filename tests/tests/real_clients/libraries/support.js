// The nodes' addresses, and assertions that several libraries share.

import { strict as assert } from "node:assert";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";
import { createClient } from "redis";

const TIMEOUT_MS = 60_000;
export const URLS = process.argv.slice(3);
// A lifetime that outlasts the test.
export const LONG_S = 1000;
export const LONG_MS = 1000 * LONG_S;

// Each returns a client for each node.
export const ioredisClients = () => URLS.map((url) => new Redis(url));
export const nodeRedisClients = () => Promise.all(URLS.map((url) => createClient({ url }).connect()));

const observer = new Redis(URLS[2]);

// Asserts that a remaining lifetime is what is left of `expected` milliseconds.
export function about(ms, expected) {
  assert(ms > expected - 2 * TIMEOUT_MS && ms <= expected + 1000, `${ms} ms remain, expected about ${expected}`);
}

export async function expiresIn(key, ms) {
  about(await observer.pttl(key), ms);
}

export async function eventually(condition) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition())) {
    assert(Date.now() < deadline, "the condition never held");
    await sleep(20);
  }
}

export const range = (count) => Array.from({ length: count }, (_, number) => number);
export const sorted = (numbers) => numbers.toSorted((left, right) => left - right);

// Returns the results of `count` concurrent calls. Each call gets the next of the clients.
export function concurrently(clients, count, call) {
  return Promise.all(range(count).map((number) => call(clients[number % clients.length])));
}

// Serves an Express application on a free local port, and returns its URL.
export async function serve(app) {
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${server.address().port}`;
}
