/** Large and changing galleries, with real jobs. The bounds are counts, not times. */

import { test } from "./gallery";
import { expect, ROLES } from "./production";

for (const role of ROLES) {
  test(`${role}: changes move neither the view nor the selection`, async ({
    page,
    gallery,
    cluster,
    tolerate,
  }) => {
    test.slow();
    tolerate(/status of 404|ERR_INTERNET_DISCONNECTED/);
    await gallery.generateMany(3, 16);
    await gallery.generate("marker");
    const above = await gallery.generate("above", { count: 12 });
    await gallery.open(role);
    const marker = gallery.cells.filter({ hasText: "marker" });
    await marker.getByRole("checkbox").check();
    await marker.evaluate((cell) => scrollBy(0, cell.getBoundingClientRect().top + 10));
    const top = (await marker.boundingBox())?.y;
    // The page then sees the whole burst at once.
    await page.route(/words=/, (route) => route.abort("internetdisconnected"));
    await gallery.generateMany(45, 1);
    await expect(page.getByRole("alert")).toBeAttached();
    expect((await marker.boundingBox())?.y).toBeCloseTo(top ?? NaN, -0.5);
    await page.unroute(/words=/);
    await expect(marker).toHaveAttribute("aria-posinset", "58");
    expect((await marker.boundingBox())?.y).toBeCloseTo(top ?? NaN, -0.5);
    await cluster.cli("job", "purge", above.id, "--yes");
    await expect(marker).toHaveAttribute("aria-posinset", "46");
    expect((await marker.boundingBox())?.y).toBeCloseTo(top ?? NaN, -0.5);
    await expect(marker.getByRole("checkbox")).toBeChecked();
    await expect(marker.getByRole("checkbox")).toBeFocused();
  });
}

test("10,000 images take a bounded DOM and few requests", async ({ page, gallery, tolerate }) => {
  test.setTimeout(1_200_000);
  tolerate(/status of 404/);
  await gallery.generateMany(625, 16);
  const urls: string[] = [];
  page.on("request", (request) => urls.push(request.url()));
  const matching = (pattern: RegExp) => urls.filter((url) => pattern.test(url));
  await gallery.open("generate");
  await gallery.expectThumbnails();
  expect(matching(/jobs\?.*after=/)).toEqual([]);
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  await expect(page.getByText("6,400 images loaded")).toBeAttached();
  await gallery.button("Select all").click();
  await expect(gallery.bar).toContainText("10,000 selected");
  for (const share of [0.5, 1]) {
    await page.evaluate((part) => scrollTo(0, document.body.scrollHeight * part), share);
    await expect(page.locator(`[aria-posinset="${10_000 * share}"] input`)).toBeChecked();
    await gallery.expectThumbnails();
    expect(await page.locator("body *").count()).toBeLessThan(600);
  }
  expect(new Set(matching(/jobs\?.*after=/)).size).toBeLessThanOrEqual(4);
  expect(matching(/thumbnail=/).length).toBeLessThan(300);
  expect(matching(/\/images\//)).toEqual(matching(/thumbnail=/));
  await gallery.button("Delete").click();
  await gallery.button("Delete 10,000 images").click();
  await expect(gallery.bar).toContainText("Deleted 10,000 images.");
  await expect(gallery.cells).toHaveCount(0);
});
