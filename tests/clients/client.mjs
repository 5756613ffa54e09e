// A client with the package etcd3; see build.sh.

import { once } from "node:events";
import { createInterface } from "node:readline";
import { Etcd3 } from "etcd3";

const client = new Etcd3({
  hosts: process.argv[2].split(","),
  defaultCallOptions: (call) => (call.isStream ? {} : { deadline: Date.now() + 5000 }),
});

/**
 * @param {string} value
 * @returns {Promise<string>}
 */
async function oneRound(value) {
  const put = await client.put("k").value(value);
  const read = await client.get("k").string();
  const watcher = client.watch().key("k").startRevision(put.header.revision).watcher();
  const [event] = await once(watcher, "put");
  await watcher.cancel();
  return `${read} ${event.value}`;
}

for await (const value of createInterface({ input: process.stdin })) {
  console.log(await oneRound(value).catch((error) => JSON.stringify(error.message)));
}
