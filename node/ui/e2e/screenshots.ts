/**
 * Writes docs/images/web-ui*.png from a demo that has no jobs yet: `npm run screenshots`.
 * The last screenshot kills a node, so it needs WORKER_PIDS besides PEERS.
 */

import { join } from "node:path";
import type { Page } from "@playwright/test";
import { TOY_WORDS } from "../src/draw/toy";
import { peers, pidsByNode } from "./peers";
import { follow } from "./pictures";
import { expect, open, order, state, test } from "./test";
import { SLOW } from "./viewer";

const IMAGES = 24;

async function save(page: Page, name: string): Promise<void> {
  await page.mouse.move(0, 0);
  await page.waitForFunction(() =>
    [...document.images].every((it) => it.complete || it.getBoundingClientRect().left > innerWidth),
  );
  await page.screenshot({ path: join(import.meta.dirname, "../../../docs/images", name) });
}

test("the manual's screenshots", async ({ page, request }) => {
  await follow(page);
  const { icons, colours } = TOY_WORDS.en;
  for (const [at, icon] of icons.slice(1, IMAGES + 1).entries()) {
    const prompt = `${icon} on a ${colours[(at * 3) % colours.length]} background`;
    const data = { prompt, seed: at, wait: true };
    await expect(await request.post(`${peers[0]}/api/v1/jobs`, { data, ...SLOW })).toBeOK();
  }
  await open(page);
  const card = await order(page, { prompt: "a cat on a blue background", count: 4 });
  await expect(state(card)).toHaveText(/^Done/, SLOW);
  await save(page, "web-ui.png");

  await page.getByRole("link", { name: "Gallery", exact: true }).click();
  await expect(page.getByRole("form", { name: "New image" })).toBeHidden();
  const images = page.getByRole("button", { name: /^Enlarge/ });
  for (const at of [5, 6, 9]) await images.nth(at).click({ modifiers: ["ControlOrMeta"] });
  await save(page, "web-ui-gallery.png");

  await page.getByRole("link", { name: "Jobs", exact: true }).click();
  await expect(page.locator("tbody tr").nth(IMAGES)).toBeAttached();
  await save(page, "web-ui-jobs.png");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("the Cluster page during a failover", async ({ page, request, tolerate }) => {
  await page.setViewportSize({ width: 1440, height: 750 });
  await open(page, "#/cluster");
  const members = page.getByRole("region", { name: "Members" }).first();
  await expect(members.getByText("leader", { exact: true })).toHaveCount(1);
  for (let seed = 0; seed < 40; seed += 1) {
    const data = { prompt: "a dog on a red background", seed, steps: 50, count: 2 };
    await expect(await request.post(`${peers[0]}/api/v1/jobs`, { data })).toBeOK();
  }
  // The page learns of the other nodes from these responses.
  await page.waitForResponse(
    (reply) => reply.headers()["x-atelier-nodes"]?.split(" ").length === 2,
  );

  // Node 1 served the page.
  const pid = pidsByNode().get(1);
  if (!pid) throw new Error("WORKER_PIDS does not name node 1");
  process.kill(pid, "SIGKILL");
  await expect(page.locator(".banner a")).toHaveCount(1);
  await expect(page.getByText("2 of 3 up")).toBeVisible();
  await expect(page.getByText("Node 1 is down")).toBeVisible();
  await expect(members.getByText("1 / 1")).toHaveCount(2);
  await save(page, "web-ui-failover.png");
  tolerate(/ERR_CONNECTION|ERR_FAILED|ERR_INCOMPLETE|ERR_ABORTED|status of 503/);
});
