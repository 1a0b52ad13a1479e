/** Selecting and cancelling many jobs in the job table, and its thumbnails and durations. */

import type { APIRequestContext } from "@playwright/test";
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

const TINY = { width: 64, height: 64, steps: 1 };

async function post(request: APIRequestContext, path: string, data: object = {}) {
  const response = await request.post(`${peers[0]}/api/v1/${path}`, { data });
  await expect(response).toBeOK();
  return response.json();
}

test.beforeEach(({ request }) => post(request, "queue/pause"));
test.afterEach(({ request }) => post(request, "queue/resume"));

test("rows, a page and all matching jobs are cancelled", smoke, async ({ page, request }) => {
  test.slow();
  const prompt = unheard("draft");
  const spared = await post(request, "jobs", { ...TINY, prompt: "a cat" });
  for (let n = 0; n < 60; n++) await post(request, "jobs", { ...TINY, prompt });
  await open(page, `#/jobs?${new URLSearchParams({ search: prompt })}`);
  const rows = page.locator(".job-table tbody tr");
  const bar = page.getByRole("region", { name: "Selected jobs" });
  const button = (name: string) => page.getByRole("button", { name, exact: true });

  await rows.first().getByRole("checkbox").check();
  await button("Cancel selected").click();
  await button("Go back").click();
  await button("Cancel selected").click();
  await button("Cancel 1 job").click();
  await expect(bar).toContainText("Cancelled 1 job.");
  await expect(rows.first()).toContainText("Cancelled");
  await expect(rows.first().locator('[data-name="Duration"]')).toBeEmpty();

  await button("Select page").click();
  await expect(bar).toContainText("49 jobs selected");
  await page.getByLabel("Phase").selectOption("queued");
  await expect(button("Cancel selected")).toBeDisabled();
  await button("Select all matching").click();
  await expect(bar).toContainText("59 jobs selected");
  await rows.first().getByRole("checkbox").uncheck();
  await expectAccessible(page);
  await page.setViewportSize({ width: 390, height: 844 });
  await expectNoSidewaysScroll(page);
  await button("Cancel selected").click();
  await expect(page.getByRole("dialog")).toContainText("58 queued and 0 running");
  await button("Cancel 58 jobs").click();
  await expect(bar).toContainText("Cancelled 58 jobs.", { timeout: 120_000 });
  await expect(rows).toHaveCount(1);
  const other = await request.get(`${peers[0]}/api/v1/jobs/${spared.id}`);
  expect(await other.json()).toMatchObject({ phase: "queued" });
});

test("a job has a thumbnail, and a duration without its wait", async ({ page, request }) => {
  const prompt = unheard("waited");
  const { id } = await post(request, "jobs", { ...TINY, prompt });
  await open(page, `#/jobs?${new URLSearchParams({ search: prompt })}`);
  const row = page.locator(".job-table tbody tr");
  const duration = row.locator('[data-name="Duration"]');
  await expect(row).toContainText("Queued");
  await expect(duration).toBeEmpty();
  const read = async () => (await request.get(`${peers[0]}/api/v1/jobs/${id}`)).json();
  const resumedMs = Date.now();
  await post(request, "queue/resume");

  await expect(duration).toHaveText(/\d m?s$/, { timeout: 60_000 });
  const { engine_ms, finished_ms } = await read();
  expect(engine_ms).toBeLessThanOrEqual(finished_ms - resumedMs + 1);
  const finished = await request.get(`${peers[0]}/api/v1/jobs?phase=succeeded`);
  expect((await finished.json()).jobs).toContainEqual(expect.objectContaining({ id, engine_ms }));
  await expect(row.locator("img")).toHaveJSProperty("naturalWidth", 64);
  await row.locator("img").click();
  const viewer = page.getByRole("dialog");
  await viewer.getByRole("button", { name: "Keep", exact: true }).click();
  await expect(viewer.locator(".expiry")).toHaveText("Kept");
});
