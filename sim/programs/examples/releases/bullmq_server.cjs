// Serves the workload `set` on BullMQ. An add is a job with a child, and a read lists the completed jobs.

const http = require("node:http");
const { FlowProducer, Queue, Worker } = require("bullmq");

const QUEUE = "items";
const connection = { host: "redis" };
// No number of faults may exhaust these limits.
const RETRIES = { attempts: 1000, backoff: { type: "fixed", delay: 500 } };
const STALLS = { maxStalledCount: 1000, lockDuration: 5000, stalledInterval: 5000 };

async function work(job) {
  if (job.name === "parent") {
    const results = Object.values(await job.getChildrenValues());
    if (results[0] !== job.data.value) {
      console.error("a parent lacks the result of its child", job.id, results);
    }
  }
  return job.data.value;
}

const flows = new FlowProducer({ connection });
const queue = new Queue(QUEUE, { connection });
const worker = new Worker(QUEUE, work, { connection, concurrency: 2, ...STALLS });
for (const source of [flows, queue, worker]) {
  source.on("error", (error) => console.error(String(error)));
}

async function add(value) {
  const job = (name) => ({ name, queueName: QUEUE, data: { value }, opts: { jobId: `${name}-${value}`, ...RETRIES } });
  await flows.add({ ...job("parent"), children: [job("child")] });
  return null;
}

async function read() {
  const ids = await queue.getRanges(["completed"], 0, -1);
  return ids.filter((id) => id.startsWith("parent-")).map((id) => Number(id.split("-")[1]));
}

async function serve(request, response) {
  try {
    const result = request.method === "POST" ? await add(Number(request.url.slice(1))) : await read();
    response.end(JSON.stringify(result));
  } catch (error) {
    response.writeHead(500).end(String(error));
  }
}

http.createServer(serve).listen(8000);
process.on("SIGTERM", () => worker.close().finally(() => process.exit()));
