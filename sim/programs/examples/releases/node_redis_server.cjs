// Serves the workload `key-value` on node-redis. Plain commands share one connection, and transactions use a pool.

const http = require("node:http");
const { createClient, createClientPool, WatchError } = require("redis");

// Without the offline queue, a command fails while the client reconnects.
const OPTIONS = { url: "redis://redis", disableOfflineQueue: true };
const POOL_SIZE = 3;

const client = createClient(OPTIONS);
const pool = createClientPool(OPTIONS, { maximum: POOL_SIZE });

async function compareAndSet(connection, key, value, expected) {
  await connection.watch(key);
  if ((await connection.get(key)) !== expected) {
    await connection.unwatch();
    return false;
  }

  await connection.multi().set(key, value).exec();
  return true;
}

// Succeeds only if the pool can lend that many working connections at once.
async function borrow(count) {
  if (count > 0) {
    await pool.execute((connection) => Promise.all([connection.ping(), borrow(count - 1)]));
  }
}

const operations = {
  pool: () => borrow(POOL_SIZE),
  get: (key) => client.get(key),
  put: (key, value) => client.set(key, value),
  cas: (key, value, expected = null) => pool.execute((connection) => compareAndSet(connection, key, value, expected)),
};

async function serve(request, response) {
  const [name, ...args] = request.url.slice(1).split("/");
  try {
    response.end(String((await operations[name](...args)) ?? ""));
  } catch (error) {
    response.writeHead(error instanceof WatchError ? 409 : 500).end(String(error));
  }
}

async function main() {
  for (const source of [client, pool]) {
    source.on("error", (error) => console.error(String(error)));
    await source.connect();
  }
  http.createServer(serve).listen(8000);
}

main();
