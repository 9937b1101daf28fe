// What to do with an empty registry.

import { Copyable } from "../shared/clipboard.js";
import { element } from "../shared/elements.js";

// The sample never renews, so it registers as a job, which raises no alert when it expires.
const DEMO = '{"instance":{"instanceId":"demo-1","app":"DEMO","hostName":"localhost","ipAddr":"127.0.0.1","status":"UP","port":{"$":8080,"@enabled":true},"metadata":{"min-instances":"0"},"dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"}}}';

let shown = "";

/** Shows the settings for clients while nobody is registered. `node` is the node's last state, or null. */
export function firstSteps(place, isEmpty, node) {
  place.hidden = !isEmpty;
  if (!isEmpty) return;
  // Relative to the page's own address, because the node may be behind a proxy.
  const here = new URL("eureka/", document.baseURI).href;
  const all = serviceUrls(here, node);
  if (shown === all) return;
  shown = all;
  place.replaceChildren(
    element("p", {}, "Point a Spring Cloud application at all nodes:"),
    new Copyable().show(`eureka.client.service-url.defaultZone=${all}`).element,
    element("p", {}, "or register an instance manually:"),
    new Copyable().show(`curl -i -X POST ${here}apps/DEMO -H 'Content-Type: application/json' -d '${DEMO}'`).element,
    element("p", { className: "quiet" }, "This page updates when the first instance registers."),
  );
}

/** The URLs of all nodes if this page comes from one of them, and else the page's own: it is a proxy's. */
function serviceUrls(here, node) {
  const nodes = Object.values(node?.cluster.nodes ?? {}).map((known) => known.http_addr);
  const isNode = nodes.includes(location.host) && location.pathname === "/";
  if (!isNode || nodes.some((addr) => !addr)) return here;
  const others = nodes.filter((addr) => addr !== location.host);
  return [here, ...others.map((addr) => `${location.protocol}//${addr}/eureka/`)].join(",");
}
