// Runs the manual's recipe for service accounts against a Kubernetes API server with the default RBAC rules.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { command, eventually, params } from "./deployment.js";
import { directory, recipe, shell, startServer, tokenIdentity, writeFile } from "./processes.js";

const ISSUER = "https://kubernetes.default.svc.cluster.local";
const { host, port, cert, key } = params.provider;
const server = `https://${host}:${port}`;
const [findIssuer, issuer, pod, requestToken] = recipe("Kubernetes", {
  "https://kubernetes.default.svc/": `${server}/`,
  "/var/run/secrets/kubernetes.io/serviceaccount": `${directory}/serviceaccount`,
});

const [etcd, etcdPeer] = params.sparePorts.map((spare) => `http://127.0.0.1:${spare}`);
startServer("etcd", [`--listen-client-urls=${etcd}`, `--advertise-client-urls=${etcd}`, `--listen-peer-urls=${etcdPeer}`]);
shell("openssl genrsa -out signing.key 2048");
startServer("kube-apiserver", [
  `--etcd-servers=${etcd}`, `--bind-address=${host}`, `--advertise-address=${host}`, `--secure-port=${port}`, "--endpoint-reconciler-type=none",
  `--tls-cert-file=${writeFile("server.pem", cert)}`, `--tls-private-key-file=${writeFile("server.key", key)}`,
  `--token-auth-file=${writeFile("tokens.csv", "secret,admin,1,system:masters\n")}`, "--authorization-mode=RBAC",
  `--service-account-issuer=${ISSUER}`, "--service-account-key-file=signing.key", "--service-account-signing-key-file=signing.key",
]);
process.env.KUBECACHEDIR = directory;
process.env.KUBECONFIG = writeFile("kubeconfig", JSON.stringify({
  clusters: [{ name: "test", cluster: { server, "certificate-authority": params.caFile } }],
  users: [{ name: "test", user: { token: "secret" } }],
  contexts: [{ name: "test", context: { cluster: "test", user: "test", namespace: "shop" } }],
  "current-context": "test",
}));
await eventually(() => shell("kubectl get --raw /readyz"));
shell("kubectl create namespace shop; for name in orders registry; do kubectl create serviceaccount $name; done");
shell(`mkdir serviceaccount; cp ${params.caFile} serviceaccount/ca.crt; kubectl create token registry > serviceaccount/token`);
assert.equal((await fetch(`${server}/openid/v1/jwks`)).status, 403);

assert.equal(shell(findIssuer), ISSUER);
appendFileSync(params.authFile, issuer);
await command("start");
shell(`kubectl apply -f ${writeFile("pod.yaml", pod)}`);
shell(requestToken);
assert.deepEqual(await eventually(tokenIdentity), { name: "system:serviceaccount:shop:orders", role: "write", applications: ["ORDERS"] });
shell(requestToken.replace("orders", "registry"));
assert.throws(tokenIdentity, /grant/);
process.exit(0);
