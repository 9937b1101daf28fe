// The page of a follower while the other follower is killed, then the leader, then the node itself.

import assert from "node:assert/strict";
import { browse, given, go, picture, reviewLayouts, seen } from "./browse.js";

const follower = given.nodes[given.follower];
const leader = given.nodes[given.leader];
const third = given.nodes.find((node) => node !== follower && node !== leader);
const kill = (node) => process.kill(node.pid, "SIGKILL");

await browse(
  async (page) => {
    await seen(page, "#cluster-summary", `leader: node ${leader.id},`);
    await seen(page, "#health", "3 of 3 nodes · Fault tolerance: 1");
    kill(third);
    await seen(page, "#alerts li", `Node ${third.id} is unreachable The cluster still has a quorum without node ${third.id}`);
    await seen(page, "#alerts code", "rs-registry get holds");
    await seen(page, "#nodes tr[data-state='silent']", "unreachable from this node");
    await seen(page, "#health", "2 of 3 nodes · Fault tolerance: 0");
    await picture(page, "node-lost");

    kill(leader);
    await seen(page, "#headline", "Quorum lost: registry is read-only");
    await seen(page, "#health", "Quorum lost");
    assert.match(await page.title(), /Quorum lost/);
    await seen(page, "#tile-cluster", "1/3");
    await seen(page, "#health", "1 of 3 nodes");
    const dots = await page.$$eval("#dots i", (all) => all.map((dot) => dot.dataset.state));
    assert.deepEqual(dots, given.nodes.map((node) => (node === follower ? "good" : "bad")));
    await seen(page, "#notices", "Showing data");
    assert.doesNotMatch(await page.$eval("#alerts", (list) => list.textContent), /os error/);
    await reviewLayouts(page, "no-quorum");
    await go(page, "#instances");
    await seen(page, "#rows [data-column=renewed]", "expiry paused: no quorum");
    await seen(page, "#matched", "18 instances");
    await page.click("#rows input");
    await seen(page, "#selection", "1 selected");
    const buttons = await page.$$eval("#selection button", (all) => all.map(({ textContent, disabled, title }) => [textContent, disabled, title]));
    const why = "Quorum lost: registry is read-only.";
    assert.deepEqual(buttons.slice(0, 3), ["Take out of service", "Drain", "Return to service"].map((text) => [text, true, why]));
    await page.click("#rows a[data-instance]");
    await page.waitForFunction((why) => document.querySelector("#detail .actions button")?.title === why, {}, why);
    await page.keyboard.press("Escape");
    // Nobody knows yet that the leader is dead: it was the last one that answered.
    await page.waitForFunction(() => document.querySelectorAll("#nodes tr[data-state='silent']").length === 2);
    await go(page, "#");
    // The advice of `cluster status`.
    await page.waitForFunction(async () => {
      const { obstacles } = await (await fetch("api/cluster")).json();
      const advice = obstacles.find(({ code }) => code === "no_quorum")?.text;
      return advice && document.querySelector("#alerts .next-step").textContent.startsWith(`Next step: ${advice[0].toUpperCase()}${advice.slice(1)}`);
    }, { polling: 300 });
    await picture(page, "advice");
    await go(page, "#instances");

    kill(follower);
    await seen(page, "#connection", "connection lost");
    await seen(page, "#notices", "Showing data as of");
    assert.equal(await page.$eval("#health", (health) => health.textContent), "Cluster");
    // The page links only to nodes that may answer, and there is none.
    assert.equal(await page.$("#notices a"), null);
    await seen(page, "#instances .unanswered", "connection failed; retrying.");
    await picture(page, "lost");
  },
  // The browser's own error for a node that is down.
  { url: follower.url, expected: ["ERR_CONNECTION_REFUSED", "ERR_INCOMPLETE_CHUNKED_ENCODING", "ERR_CONNECTION_RESET", "ERR_EMPTY_RESPONSE"] },
);
