/** Stars in a cluster without object storage. */

import type { APIRequestContext, Page } from "@playwright/test";
import { peers } from "./peers";
import {
  expect,
  expectAccessible,
  expectNoSidewaysScroll,
  open,
  smoke,
  test,
  unheard,
} from "./test";

const TINY = { width: 64, height: 64, steps: 1, wait: true };

async function configure(request: APIRequestContext, set: object): Promise<void> {
  await expect(await request.patch(`${peers[0]}/api/v1/config`, { data: { set } })).toBeOK();
}

/** Generates a job of a new tenant for each request, and shows these in the gallery. */
async function gallery(page: Page, requests: { prompt: string; count?: number; keep?: boolean }[]) {
  const topic = unheard("stars");
  for (const { prompt, ...options } of requests) {
    const tenant = topic.replace(" ", "-");
    const data = { ...TINY, ...options, prompt: `${topic} ${prompt}`, tenant };
    await expect(await page.request.post(`${peers[0]}/api/v1/jobs`, { data })).toBeOK();
  }
  await open(page, "#/gallery");
  const listed = page.waitForResponse(/[?&]words=/);
  await page.getByLabel("Search prompts").fill(topic);
  await listed;
  const cells = page.locator(".gallery-cell");
  return {
    cells,
    bar: page.getByRole("region", { name: "Selection" }),
    star: (position: number) => cells.nth(position).locator('button[name="star"]'),
    button: (name: string) => page.getByRole("button", { name, exact: true }),
  };
}

test(
  "a star is set on a cell, filters the gallery, and is removed in the viewer",
  smoke,
  async ({ page }) => {
    const { cells, star, button } = await gallery(page, [{ prompt: "fox" }, { prompt: "cat" }]);
    await expect(page.getByText("Kept images do not expire.")).toBeVisible();
    await star(1).click();
    await expect(cells).toHaveText([/catExpires in 7 days/, /foxKept$/]);
    await expect(star(1)).toHaveAttribute("aria-pressed", "true");
    await expectAccessible(page);
    await button("Kept").click();
    await expect(cells).toHaveText([/foxKept$/]);

    await cells.getByRole("button").first().click();
    const viewer = page.getByRole("dialog");
    await viewer.getByRole("button", { name: "Keep", exact: true }).click();
    await expect(viewer.locator(".expiry")).toHaveText("Expires in 7 days");
    await page.keyboard.press("Escape");
    await expect(cells).toHaveCount(0);

    await button("All").click();
    await cells.getByRole("button").first().focus();
    await page.keyboard.press("s");
    await expect(cells).toHaveText([/catKept$/, /foxExpires/]);
    await page.setViewportSize({ width: 390, height: 844 });
    await expectNoSidewaysScroll(page);
  },
);

test("a selection is starred, spared by Delete, and deleted without its stars", async ({
  page,
}) => {
  const { cells, bar, button } = await gallery(page, [{ prompt: "fox", count: 2 }]);
  await cells.getByRole("checkbox").first().check();
  await bar.getByRole("button", { name: "Keep" }).click();
  await expect(page.getByRole("dialog")).toContainText("1 image that you did not select");
  await button("Keep 2 images").click();
  await expect(cells).toHaveText([/Kept$/, /Kept$/]);
  await button("Select all").click();
  await button("Delete").click();
  await expect(page.getByRole("dialog")).toContainText("Kept images are not deleted.");
  await page.keyboard.press("Escape");

  await button("Stop keeping").click();
  await button("Stop keeping 2 images").click();
  await expect(bar).toContainText("Stopped keeping 2 images.");
  await button("Delete").click();
  await button("Delete 2 images").click();
  await expect(cells).toHaveCount(0);
});

test("a star beyond the limit is refused with the remedy", async ({ page, request, tolerate }) => {
  tolerate(/status of 409/);
  const { cells, star } = await gallery(page, [{ prompt: "fox", keep: true }, { prompt: "cat" }]);
  await configure(request, { "stars.tenant_jobs_max": 1 });
  try {
    await star(0).click();
    await expect(page.getByRole("alert")).toContainText(/tenant_jobs_max is 1; stop keeping some/);
    await page.keyboard.press("Escape");
    await expect(cells).toHaveText([/catExpires/, /foxKept/]);
  } finally {
    await configure(request, { "stars.tenant_jobs_max": null });
  }
});

test("only a starred image outlasts the retention, and losing its star asks first", async ({
  page,
  request,
  tolerate,
}) => {
  test.slow();
  tolerate(/status of 404/);
  const requests = [{ prompt: "fox", keep: true }, { prompt: "cat" }];
  const { cells, star, button } = await gallery(page, requests);
  await configure(request, { "retention.age_s": 60 });
  try {
    await expect(cells).toHaveText([/foxKept/], { timeout: 150_000 });
    await star(0).click();
    await expect(page.getByRole("dialog")).toContainText("1 image will be deleted at once");
    await button("Stop keeping 1 image").press("Space");
    await expect(cells).toHaveCount(0);
  } finally {
    await configure(request, { "retention.age_s": null });
  }
});
