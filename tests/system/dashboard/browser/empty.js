import { accessible, browse, fits, given, picture, seen } from "./browse.js";

await browse(async (page) => {
  await seen(page, "#headline", "No instances registered");
  await seen(page, "#first-steps", "curl -i -X POST");
  const urls = given.nodes.map((node) => `${node.url}eureka/`).join(",");
  await seen(page, "#first-steps", `eureka.client.service-url.defaultZone=${urls}`);
  await fits(page);
  await accessible(page);
  await picture(page, "empty");
  // The first instance is greeted without a reload.
  await page.evaluate(() => fetch("eureka/apps/DEMO", {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: document.querySelector("#first-steps").textContent.match(/-d '(.*?\}\}\})'/)[1],
  }));
  await page.waitForFunction(async () => {
    const { metadata } = await (await fetch("api/instances/DEMO/demo-1")).json();
    return new Map(metadata).get("min-instances") === "0";
  });
  await seen(page, "#headline", "All instances healthy");
  await seen(page, "#tile-instances", "1/1");
  await page.waitForSelector("#first-steps[hidden]");
});
