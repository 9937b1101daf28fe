// What a newcomer sees after `rs-registry dev --demo`. The quick start shows this screenshot.

import { accessible, browse, picture, seen } from "./browse.js";

await browse(async (page) => {
  await seen(page, "#applications-rows", "DEMO-ORDERS");
  await seen(page, "#deployments", "DEMO-CATALOG 1.2.0 → 1.3.0, 3 of 6");
  await seen(page, "#headline", "All instances healthy");
  await accessible(page);
  await picture(page, "demo");
}, { viewport: { width: 1280, height: 600 } });
