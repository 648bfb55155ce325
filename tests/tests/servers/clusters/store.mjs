// A durable store with a file for each key. Its file operations run in libuv's thread pool, one request at a time.

import { open, readFile, rename, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

async function sync(path) {
  const file = await open(path);
  await file.sync();
  await file.close();
}

async function perform(key, value) {
  if (value) {
    const temporary = `${Math.random()}.tmp`;
    await writeFile(temporary, value);
    await sync(temporary);
    await rename(temporary, key);
    await sync(".");
  }
  return readFile(key).catch(() => "");
}

// A killed process may have left a rename that is visible, and not yet durable.
let queue = sync(".");
createServer(async (request, response) => {
  const value = await text(request);
  queue = queue.then(() => perform(request.url.slice(1), value));
  response.end(await queue);
}).listen(8080);
