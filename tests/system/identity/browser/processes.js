// Runs servers and the manual's commands in the test's directory.

import { execFileSync, spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { params } from "./deployment.js";

export const directory = dirname(params.authFile);

/** Returns the file's path. */
export function writeFile(name, contents) {
  const path = join(directory, name);
  writeFileSync(path, contents);
  return path;
}

/** Starts a server that ends with this script. Its output goes to stderr, because stdout carries commands. */
export function startServer(program, args) {
  const server = spawn(program, args, { cwd: directory, detached: true, stdio: ["ignore", 2, 2] });
  process.on("exit", () => process.kill(-server.pid, "SIGKILL"));
}

export function shell(script) {
  return execFileSync("bash", ["-eo", "pipefail", "-c", script], { cwd: directory, encoding: "utf8" }).trim();
}

/** Returns the code blocks of a section of the manual, with its example hosts and paths replaced. */
export function recipe(heading, replacements) {
  let section = params.manual.split("\n## ").find((text) => text.startsWith(heading));
  for (const [example, actual] of Object.entries(replacements)) section = section.replaceAll(example, actual);
  return [...section.matchAll(/```\w+\n(.*?)```/gs)].map(([, code]) => code);
}

/** Returns the identity that the first node gives to the file `token`. */
export function tokenIdentity() {
  const { name, role, applications } = JSON.parse(shell(`${params.binary} whoami -o json --token-file token --urls http://${params.nodes[0].addr}`));
  return { name, role, applications };
}
