/** Tests in the production layout: TLS, keys, two regions and a bucket, behind nginx under a prefix. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { resolve } from "node:path";
import { createInterface } from "node:readline";
import type { APIResponse, Page } from "@playwright/test";
import { test as base, expect } from "./test";

const { CARGO_TARGET_DIR = "target" } = process.env;
/** The directory of the built programs. */
export const PROGRAMS = resolve(import.meta.dirname, "../../..", CARGO_TARGET_DIR, "debug");

export const ROLES = ["generate", "admin"] as const;
export type Role = (typeof ROLES)[number];

export interface Cluster {
  directory: string;
  http: string[];
  /** The URL of nginx with its prefix, without a trailing slash. */
  proxy: string;
  admin_key: string;
  /** Of the tenant `app`. */
  generate_key: string;
  node(action: "kill" | "stop" | "start", id: number | "storage"): Promise<void>;
  /** Adds the pool `studio`, with one ComfyUI server, for the tenant `app`. */
  addPool(): Promise<void>;
  /** Runs `atelier` with the admin key, expects success, and returns its output. */
  cli(...args: string[]): Promise<string>;
}

interface Fixtures {
  /** Opens a page of the UI and signs in, with a role's key or with the given key. */
  signIn(page: Page, key: Role | (string & {}), hash?: string): Promise<void>;
  /** Sends a GET, or with a body a POST, through nginx. */
  api(key: Role | (string & {}), path: string, data?: unknown): Promise<APIResponse>;
}

export const test = base.extend<Fixtures, { cluster: Cluster }>({
  // The cluster has its own CA.
  ignoreHTTPSErrors: true,
  // biome-ignore lint/correctness/noEmptyPattern: Playwright requires the pattern.
  cluster: [({}, use) => runCluster(use), { scope: "worker", timeout: 300_000 }],
  signIn: ({ cluster }, use) =>
    use(async (page, key, hash = "") => {
      await page.goto(`${cluster.proxy}/${hash}`);
      await page.getByLabel("API key", { exact: true }).fill(secretOf(cluster, key));
      await page.keyboard.press("Enter");
      await expect(page.getByRole("button", { name: "Sign out" })).toBeVisible();
    }),
  api: ({ cluster, request }, use) =>
    use((key, path, data) =>
      request.fetch(cluster.proxy + path, {
        method: data === undefined ? "GET" : "POST",
        headers: { authorization: `Bearer ${secretOf(cluster, key)}` },
        timeout: 0,
        data,
      }),
    ),
});

export { expect };

function secretOf(cluster: Cluster, key: string): string {
  return { generate: cluster.generate_key, admin: cluster.admin_key }[key] ?? key;
}

async function runCluster(use: (cluster: Cluster) => Promise<void>): Promise<void> {
  const child = spawn(`${PROGRAMS}/production-layout`, { stdio: ["pipe", "pipe", "inherit"] });
  const exit = once(child, "exit");
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const read = async <T>(): Promise<T> => {
    const line = await lines.next();
    if (line.done) throw new Error("production-layout has ended");
    return JSON.parse(line.value);
  };
  const run = (...words: string[]): Promise<{ code: number; out: string; text: string }> => {
    child.stdin.write(`${JSON.stringify(words)}\n`);
    return read();
  };
  await use({
    ...(await read<Omit<Cluster, "node" | "addPool" | "cli">>()),
    node: async (action, id) => void (await run(action, String(id))),
    addPool: async () => void (await run("pool")),
    cli: async (...args) => {
      const { code, out, text } = await run("cli", ...args);
      expect(code, text).toBe(0);
      return out;
    },
  });
  child.stdin.end();
  await exit;
}
