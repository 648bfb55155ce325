// Rate limiters. In each function, `a`, `b` and `c` are clients of different nodes.

import { strict as assert } from "node:assert";

import {
  about,
  concurrently,
  eventually,
  ioredisClients,
  LONG_MS,
  LONG_S,
  nodeRedisClients,
  range,
  serve,
  sorted,
} from "./support.js";

// Returns the checks of rate-limiter-flexible, whose commands depend on the client library.
function flexible(RateLimiterRedis, keyPrefix, clients, options) {
  const open = (duration) =>
    clients.map((storeClient) => new RateLimiterRedis({ storeClient, keyPrefix, points: 50, duration, ...options }));
  const limiters = open(LONG_S);
  const [a, b, c] = limiters;
  // A limiter rejects with its result if the limit is exceeded, and with an Error if the server fails.
  const isAllowed = (consumption) =>
    consumption.then(
      () => true,
      (rejection) => (rejection instanceof Error ? Promise.reject(rejection) : false),
    );
  const checks = {
    async consume_penalty_reward_delete() {
      assert.equal(await a.get("one"), null);
      assert.equal((await a.consume("one", 10)).remainingPoints, 40);
      assert.equal((await b.penalty("one", 5)).remainingPoints, 35);
      assert.equal((await c.reward("one", 2)).remainingPoints, 37);
      const state = await b.get("one");
      assert.equal(state.consumedPoints, 13);
      about(state.msBeforeNext, LONG_MS);
      assert.deepEqual([await c.delete("one"), await a.delete("one"), await b.get("one")], [true, false, null]);
    },
    async set_and_block() {
      await a.set("blocked", 49, LONG_S);
      assert.equal((await b.consume("blocked")).remainingPoints, 0);
      await c.block("blocked", 2 * LONG_S);
      assert.equal(await isAllowed(a.consume("blocked")), false);
      about((await b.get("blocked")).msBeforeNext, 2 * LONG_MS);
    },
    async contention() {
      // With a duration it sends a script, and without one a MULTI block.
      for (const [key, group] of Object.entries({ window: limiters, forever: open(0) })) {
        const allowed = await concurrently(group, 75, (limiter) => isAllowed(limiter.consume(key)));
        assert.equal(allowed.filter(Boolean).length, 50);
        assert.equal((await group[0].get(key)).consumedPoints, 75);
      }
    },
    async window_reopens() {
      const [first, second] = open(1);
      await first.consume("short", 50);
      await eventually(() => isAllowed(second.consume("short")));
    },
  };
  return Object.fromEntries(Object.entries(checks).map(([name, check]) => [`${keyPrefix}_${name}`, check]));
}

export async function rateLimiterFlexible() {
  const { RateLimiterRedis } = await import("rate-limiter-flexible");
  return {
    ...flexible(RateLimiterRedis, "ioredis", ioredisClients(), {}),
    ...flexible(RateLimiterRedis, "node_redis", await nodeRedisClients(), { useRedisPackage: true }),
  };
}

export async function rateLimitRedis() {
  const { RedisStore } = await import("rate-limit-redis");
  const { rateLimit } = await import("express-rate-limit");
  const { default: express } = await import("express");
  const clients = await nodeRedisClients();
  // As can happen behind a load balancer, only the first node gets SCRIPT LOAD, even after NOSCRIPT.
  const open = (client) =>
    new RedisStore({ sendCommand: (...words) => (words[0] === "SCRIPT" ? clients[0] : client).sendCommand(words) });
  async function initialized(windowMs) {
    const stores = clients.map(open);
    await Promise.all(stores.map((store) => store.init({ windowMs })));
    return stores;
  }
  return {
    async increment_decrement_reset() {
      const [a, b, c] = await initialized(LONG_MS);
      assert.deepEqual([(await b.increment("one")).totalHits, (await c.increment("one")).totalHits], [1, 2]);
      await a.decrement("one");
      const { totalHits, resetTime } = await b.get("one");
      assert.equal(totalHits, 1);
      about(resetTime - Date.now(), LONG_MS);
      await c.resetKey("one");
      assert.equal((await a.increment("one")).totalHits, 1);
    },
    async contention() {
      const results = await concurrently(await initialized(LONG_MS), 120, (store) => store.increment("many"));
      assert.deepEqual(sorted(results.map(({ totalHits }) => totalHits - 1)), range(120));
    },
    async window_reopens() {
      const [a, b] = await initialized(100);
      await a.increment("short");
      await eventually(async () => (await b.increment("short")).totalHits === 1);
    },
    async express_rate_limit() {
      const start = (client) =>
        serve(
          express()
            .use(rateLimit({ store: open(client), windowMs: LONG_MS, limit: 10 }))
            .get("/", (_, response) => response.end()),
        );
      const urls = await Promise.all(clients.map(start));
      const statuses = await concurrently(urls, 30, async (url) => (await fetch(url)).status);
      assert.deepEqual(sorted(statuses), [...Array(10).fill(200), ...Array(20).fill(429)]);
    },
  };
}
