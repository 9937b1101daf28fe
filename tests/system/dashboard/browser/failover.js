// The page of a follower while the leader is killed.

import { browse, given, go, seen } from "./browse.js";

const follower = given.nodes[given.follower];
const leader = given.nodes[given.leader];
const third = given.nodes.find((node) => node !== follower && node !== leader);

await browse(
  async (page) => {
    await seen(page, "#cluster-summary", `leader: node ${leader.id},`);
    process.kill(leader.pid, "SIGKILL");
    await page.waitForFunction(
      (ids) => ids.some((id) => document.querySelector("#cluster-summary").textContent.startsWith(`leader: node ${id},`)),
      {},
      [follower.id, third.id],
    );
    await go(page, "#instances");
    await seen(page, "#matched", "18 instances");
  },
  { url: follower.url },
);
