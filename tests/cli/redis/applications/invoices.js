// Takes a lock for a day on each of several servers. Arguments: their ports, and the file to write then.
const { writeFileSync } = require("node:fs");
const Redis = require("ioredis");
const Redlock = require("redlock").default;

const [ports, proof] = process.argv.slice(2);
const servers = ports.split(",").map((port) => new Redis(Number(port), "127.0.0.1"));
const redlock = new Redlock(servers, { retryCount: -1 });
redlock.acquire(["app:invoices-3f9a"], 86_400_000).then(() => writeFileSync(proof, "working\n"));
