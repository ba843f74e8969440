// Profiles this process with the official Node SDK and sends the profiles to a Pyroscope endpoint.

import Pyroscope from "@pyroscope/nodejs";

// Shorter than the workload, so that the SDK uploads periodically and not only at exit.
const UPLOAD_MS = 2_000;
const WORK_MS = 5_000;

Pyroscope.init({
  appName: "sdk-node",
  serverAddress: process.argv[2],
  flushIntervalMs: UPLOAD_MS,
  wall: { collectCpuTime: true, samplingDurationMs: UPLOAD_MS },
  tags: { sdk: "node" },
});
Pyroscope.start();
const end = Date.now() + WORK_MS;
while (Date.now() < end) {
  Array.from({ length: 10_000 }, (_, item) => ({ item }));
  await new Promise((resolve) => setTimeout(resolve, 1));
}
await Pyroscope.stop();
process.exit(0);
