// The locks of redlock 4 and 5. Each Redlock gets one node: its algorithm expects independent servers, and a cluster is
// only one.

import { strict as assert } from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";

import { concurrently, eventually, expiresIn, ioredisClients, LONG_MS } from "./support.js";

const NOT_GRANTED = /unable to achieve a quorum|Exceeded 0 attempts|Unable to fully release/;

// Returns the checks of the methods that both versions have.
function common(Redlock, prefix, clients) {
  const errors = [];
  function open(client, settings) {
    const manager = new Redlock([client], settings);
    // Version 4 emits `clientError`, and version 5 `error`. Both hide the server's errors otherwise.
    const record = (error) => error.name !== "ResourceLockedError" && errors.push(error);
    return manager.on("clientError", record).on("error", record);
  }
  const [a, b, c] = clients.map((client) => open(client, { retryCount: 0 }));
  const waiting = clients.map((client) => open(client, { retryCount: -1, retryDelay: 20, retryJitter: 10 }));
  const checks = {
    async acquire_extend_release() {
      const key = `${prefix}:lock`;
      // Load the release script at the first node: a failed attempt elsewhere also runs it.
      await a.release(await a.acquire([key], LONG_MS));
      for (const [holder, rival] of [[a, b], [b, c], [c, a]]) {
        const lock = await holder.acquire([key], LONG_MS);
        await assert.rejects(rival.acquire([key], LONG_MS), NOT_GRANTED);
        await expiresIn(key, LONG_MS);
        const extended = await lock.extend(2 * LONG_MS);
        await expiresIn(key, 2 * LONG_MS);
        await holder.release(extended);
      }
    },
    async expired_holder_cannot_release_the_next_lock() {
      const key = `${prefix}:expiring`;
      const expired = await waiting[0].acquire([key], 500);
      const lock = await waiting[1].acquire([key], LONG_MS);
      await assert.rejects(a.release(expired), NOT_GRANTED);
      await c.release(lock);
    },
    async mutual_exclusion() {
      let total = 0;
      await concurrently(waiting, 12, async (manager) => {
        const lock = await manager.acquire([`${prefix}:contended`], LONG_MS);
        const before = total;
        await sleep(5);
        total = before + 1;
        await manager.release(lock);
      });
      assert.equal(total, 12);
    },
    async no_error_events() {
      assert.deepEqual(errors, []);
    },
    async several_resources() {
      const keys = [`${prefix}:first`, `${prefix}:second`];
      const lock = await a.acquire(keys, LONG_MS).catch((error) => Promise.reject(errors.at(-1) ?? error));
      await assert.rejects(b.acquire([keys[1]], LONG_MS), NOT_GRANTED);
      await a.release(lock);
    },
  };
  return Object.fromEntries(Object.entries(checks).map(([name, check]) => [`${prefix}_${name}`, check]));
}

export async function redlock() {
  const { default: Redlock4 } = await import("redlock4");
  const { default: Redlock5 } = await import("redlock");
  const clients = ioredisClients();
  return {
    ...common(Redlock4, "v4", clients),
    ...common(Redlock5, "v5", clients),
    async v5_using_extends_automatically() {
      const manager = new Redlock5([clients[0]], { driftFactor: 0, automaticExtensionThreshold: LONG_MS - 200 });
      const deadline = () => clients[1].pexpiretime("using");
      await manager.using(["using"], LONG_MS, async (signal) => {
        const first = await deadline();
        await eventually(async () => (await deadline()) > first);
        assert(!signal.aborted);
      });
      assert.equal(await clients[2].exists("using"), 0);
    },
  };
}
