// Caches and session stores. In each function, `a`, `b` and `c` are clients of different nodes.

import { strict as assert } from "node:assert";

import { eventually, expiresIn, LONG_MS, nodeRedisClients, range, serve, URLS } from "./support.js";

const VALUE = { text: "é", page: "x".repeat(20_000) };
const KEYS = range(20).map((number) => `many${number}`);

export async function connectRedis() {
  const { RedisStore } = await import("connect-redis");
  const { default: express } = await import("express");
  const { default: session } = await import("express-session");
  const stores = (await nodeRedisClients()).map((client) => new RedisStore({ client }));
  const [a, b, c] = stores;
  const lasting = (ms) => ({ cookie: { expires: new Date(Date.now() + ms).toISOString() }, ...VALUE });
  return {
    async set_get_destroy() {
      const stored = lasting(LONG_MS);
      await a.set("one", stored);
      assert.deepEqual(await b.get("one"), stored);
      await expiresIn("sess:one", LONG_MS);
      await c.destroy("one");
      assert.equal(await a.get("one"), null);
    },
    async touch() {
      await a.set("touched", lasting(LONG_MS));
      await b.touch("touched", lasting(2 * LONG_MS));
      await expiresIn("sess:touched", 2 * LONG_MS);
      await c.touch("touched", lasting(1000));
      await eventually(async () => (await a.get("touched")) === null);
    },
    async list_and_clear() {
      await Promise.all(KEYS.map((id) => a.set(id, lasting(LONG_MS))));
      assert.equal(await b.length(), KEYS.length);
      assert.deepEqual((await c.ids()).sort(), KEYS.toSorted());
      assert.deepEqual((await a.all()).map(({ id }) => id).sort(), KEYS.toSorted());
      await b.clear();
      assert.equal(await c.length(), 0);
    },
    async express_session() {
      const start = (store) =>
        serve(
          express()
            .use(session({ store, secret: "test", resave: false, saveUninitialized: false }))
            .get("/", (request, response) => response.json((request.session.views = (request.session.views ?? 0) + 1)))
            .get("/logout", (request, response) => request.session.destroy((error) => response.json(!error))),
        );
      const [first, second, third] = await Promise.all(stores.map(start));
      const login = await fetch(first);
      const headers = { cookie: login.headers.get("set-cookie").split(";")[0] };
      // The response ends after the session is stored, so each body is read to its end.
      const bodies = [await login.text()];
      for (const url of [second, third, `${first}/logout`, second]) {
        bodies.push(await (await fetch(url, { headers })).text());
      }
      assert.deepEqual(bodies, ["1", "2", "3", "true", "1"]);
    },
  };
}

export async function keyv() {
  const { createKeyv } = await import("@keyv/redis");
  // Keyv reports some failures only as events.
  const errors = [];
  function open(url, options) {
    const cache = createKeyv(url, { namespace: "cache", throwOnErrors: true, ...options });
    cache.on("error", (error) => errors.push(error));
    return cache;
  }
  const [a, b, c] = URLS.map((url) => open(url));
  const entries = KEYS.map((key) => ({ key, value: [key], ttl: LONG_MS }));
  const values = entries.map(({ value }) => value);
  // One sends UNLINK, and the other DEL.
  const deleters = [c, open(URLS[2], { useUnlink: false })];
  return {
    async set_get_delete() {
      for (const deleter of deleters) {
        assert.equal(await a.set("value", VALUE, LONG_MS), true);
        assert.deepEqual([await b.get("value"), await b.has("value")], [VALUE, true]);
        await expiresIn("cache::value", LONG_MS);
        assert.deepEqual([await deleter.delete("value"), await deleter.delete("value")], [true, false]);
        assert.deepEqual([await a.get("value"), await a.has("value")], [undefined, false]);
      }
    },
    async expiry() {
      await a.set("brief", 1, 100);
      // Unlike Keyv, its store does not check the deadline itself.
      await eventually(async () => !(await b.store.has("brief")));
    },
    async many() {
      for (const deleter of deleters) {
        await a.setMany(entries);
        assert.deepEqual(await b.getMany([...KEYS, "absent"]), [...values, undefined]);
        assert.deepEqual(await b.hasMany(["many0", "absent", "many1"]), [true, false, true]);
        await Promise.all(KEYS.map((key) => expiresIn(`cache::${key}`, LONG_MS)));
        assert.deepEqual([await deleter.deleteMany(KEYS), await deleter.deleteMany(KEYS)], [true, false]);
        assert(!(await a.hasMany(KEYS)).includes(true));
      }
    },
    async iterate_and_clear() {
      const other = open(URLS[0], { namespace: "other" });
      await Promise.all([a.setMany(entries), other.set("kept", 1)]);
      const found = {};
      for await (const [key, value] of b.iterator()) found[key] = value;
      assert.deepEqual(found, Object.fromEntries(entries.map(({ key, value }) => [key, value])));
      await c.clear();
      assert.deepEqual([(await a.hasMany(KEYS)).includes(true), await other.get("kept")], [false, 1]);
      await open(URLS[1], { namespace: undefined, noNamespaceAffectsAll: true }).clear();
      assert.equal(await other.get("kept"), undefined);
    },
    async no_error_events() {
      assert.deepEqual(errors, []);
    },
  };
}
