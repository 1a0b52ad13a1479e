/** Pages of other sites, in a browser that can reach the nodes. */

import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, test } from "@playwright/test";
import { smoke, unheard } from "./test";

const { PEERS = "", CHROMIUM } = process.env;
const node = new URL(PEERS.split(" ")[0] || "http://127.0.0.1:7860");

test.use({
  launchOptions: {
    ...(CHROMIUM ? { executablePath: CHROMIUM } : {}),
    args: ["--no-proxy-server", "--host-resolver-rules=MAP rebound.example 127.0.0.1"],
  },
});

test(
  "a page under a foreign name is told the setting, and reads nothing",
  smoke,
  async ({ page }) => {
    await page.goto(`http://rebound.example:${node.port}/`);
    await expect(page.locator("body")).toContainText("listen.hosts");

    const statuses = await page.evaluate(async () => {
      const reads = ["/api/v1/jobs", "/api/v1/webhooks/secret", "/history"].map((it) => fetch(it));
      const write = fetch("/api/v1/jobs", { method: "POST", body: '{"prompt": "a cat"}' });
      return (await Promise.all([...reads, write])).map((it) => it.status);
    });
    expect(statuses).toEqual([403, 403, 403, 403]);
  },
);

test("a page on another port submits no job", smoke, async ({ page, request }) => {
  const server = createServer((_, reply) => reply.end("another site")).listen(0, "127.0.0.1");
  await once(server, "listening");
  const prompt = unheard("another port");

  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`);
  const target = { url: `${node.origin}/api/v1/jobs`, body: JSON.stringify({ prompt }) };
  await page.evaluate(
    async ({ url, body }) => void (await fetch(url, { method: "POST", mode: "no-cors", body })),
    target,
  );
  server.close();

  const jobs = await request.get(target.url);
  expect(jobs.ok()).toBe(true);
  expect(await jobs.text()).not.toContain(prompt);
});
