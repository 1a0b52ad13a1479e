import type { Page } from "@playwright/test";
import { type Cluster, expect, test } from "./production";
import { order, smoke, state, unheard } from "./test";

/** What the console logs about a node that is down, or that does not know the page's origin. */
const LOST = /ERR_CONNECTION|ERR_FAILED|ERR_INCOMPLETE|ERR_ABORTED|CORS policy|status of 503/;

/** Signs in at a node itself, and waits until the page knows both other nodes. */
async function openAt(page: Page, cluster: Cluster, url: string): Promise<void> {
  await page.goto(url);
  await page.getByLabel("API key", { exact: true }).fill(cluster.generate_key);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("button", { name: "Sign out" })).toBeVisible();
  await page.waitForResponse(
    (reply) => reply.headers()["x-atelier-nodes"]?.split(" ").length === 2,
  );
}

test(
  "a page finishes its image after its own node is killed",
  smoke,
  async ({ page, cluster, tolerate }) => {
    test.setTimeout(300_000);
    // Or the job would go to the node of the primary region that has been faster so far.
    await cluster.cli("member", "drain", "2");
    await openAt(page, cluster, `${cluster.http[0]}/`);
    const row = await order(page, { prompt: unheard("node loss"), steps: 50 });
    await expect(state(row)).toHaveText(/node 1, step/);

    await cluster.node("kill", 1);
    await cluster.cli("member", "resume", "2");
    await expect(state(row)).toHaveText(/^Done/, { timeout: 120_000 });
    const image = row.locator(".tile img");
    await expect
      .poll(() => image.evaluate((it: HTMLImageElement) => it.naturalWidth))
      .toBeGreaterThan(0);
    await expect(page.locator(".banner a")).toHaveText(cluster.http[1] ?? "");

    const next = await order(page, { prompt: unheard("after the loss"), steps: 2 });
    await expect(state(next)).toHaveText(/^Done/, { timeout: 60_000 });
    await cluster.node("start", 1);
    tolerate(LOST);
  },
);

test("a page that can use no other node links to them", async ({ page, cluster, tolerate }) => {
  await openAt(page, cluster, `${cluster.http[0]}/`);
  // As through a tunnel.
  for (const other of cluster.http.slice(1))
    await page.route(`${other}/**`, (route) => route.abort());

  await cluster.node("kill", 1);
  await expect(page.locator(".banner")).toContainText("through a tunnel");
  await expect(page.locator(".banner a")).toHaveText(cluster.http.slice(1));

  await cluster.node("start", 1);
  await expect(page.locator(".banner")).toHaveCount(0);
  tolerate(LOST);
});
