/** Downloads from the gallery, read with `unzip`. */

import type { Download, Route } from "@playwright/test";
import { test, unzip } from "./gallery";
import { expect, ROLES } from "./production";
import { smoke } from "./test";

for (const role of ROLES) {
  test(
    `${role}: a zip has PNGs with metadata and readable names`,
    smoke,
    async ({ page, gallery, api }) => {
      const job = await gallery.generate("一只猫: a/b?", { count: 2, seed: 7, keep: true });
      await gallery.purgeKept(job);
      await gallery.generate("dog");
      await gallery.open(role);
      await gallery.button("Select all").click();
      const download = page.waitForEvent("download");
      await gallery.button("Download zip").click();
      const files = await unzip(await download);
      const ends = [...files.keys()].map((name) => name.replace(/^[\d-]{10}_\d{6}_set-\w+-/, ""));
      expect(ends.toSorted()).toEqual(["dog_1.png", "一只猫-a-b_7.png", "一只猫-a-b_8.png"]);
      const png = [...files.values()][ends.indexOf("一只猫-a-b_8.png")];
      expect(png).toEqual(await (await api(role, `/api/v1/jobs/${job.id}/images/1`)).body());
      expect(png?.includes("Seed: 8")).toBe(true);
      await expect(gallery.bar).toContainText("Downloaded 3 images.");
    },
  );

  test(`${role}: images load after their signed URLs expire`, async ({
    page,
    gallery,
    tolerate,
  }) => {
    tolerate(/status of 40[13]/);
    await page.route(/signature=/, (route) =>
      route.continue({
        url: route
          .request()
          .url()
          .replace(/expires=\d+/, "expires=1"),
      }),
    );
    const job = await gallery.generate("cat");
    const thumbnail = page.waitForResponse(new RegExp(`${job.id}/images/0\\?thumbnail=`));
    await gallery.open(role);
    expect((await thumbnail).headers()["content-type"]).toBe("image/jpeg");
    await gallery.expectThumbnails();
    await gallery.checkbox(0).check();
    await gallery.button("Download zip").click();
    await expect(gallery.bar).toContainText("Downloaded 1 image.");
  });
}

test("an image that cannot be fetched is reported, also in the zip", async ({
  page,
  gallery,
  tolerate,
}) => {
  tolerate(/ERR_FAILED/);
  const job = await gallery.generate("cat", { count: 3 });
  await page.route(/images\/1$/, (route) => route.abort());
  await gallery.open("generate");
  await gallery.button("Select all").click();
  const download = page.waitForEvent("download");
  await gallery.button("Download zip").click();
  const files = await unzip(await download);
  expect(files.size).toBe(3);
  expect(String(files.get("MISSING.txt"))).toContain(`cat_2.png\t${job.id}/1`);
  await expect(gallery.bar).toContainText(/Downloaded 2 images. 1 image failed:.*cat_2.png/);
  await gallery.button("Select failed images").click();
  await expect(gallery.bar).toContainText("1 selected");
});

test("a large download has parts and progress, and can be cancelled", async ({ page, gallery }) => {
  await gallery.generate("cat", { count: 6 });
  // At a listed size of 100 MB, two images fill a part.
  await page.route(/words=/, async (route: Route) => {
    const body = await (await route.fetch()).text();
    await route.fulfill({ body: body.replace(/"bytes":\d+/g, '"bytes":100000000') });
  });
  await page.route(/images\/5$/, () => {});
  const downloads: Download[] = [];
  page.on("download", (download) => downloads.push(download));
  await gallery.open("admin");
  await gallery.button("Select all").click();
  await gallery.button("Download zip").click();
  await expect(gallery.bar).toContainText(/3 parts of up to 256 MiB.*5 \/ 6/);
  await gallery.button("Cancel").click();
  await expect(gallery.bar).toContainText("Cancelled. Downloaded 4 images.");
  const names = () => downloads.map((download) => download.suggestedFilename().slice(-15)).sort();
  await expect.poll(names).toEqual(["part-1-of-3.zip", "part-2-of-3.zip"]);
  for (const download of downloads) expect((await unzip(download)).size).toBe(2);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
