/** Selecting, starring and deleting in the gallery. */

import { test } from "./gallery";
import { expect, ROLES } from "./production";
import { expectAccessible, expectNoSidewaysScroll, smoke } from "./test";

for (const role of ROLES) {
  test(
    `${role}: kept images stay in both views after a purge`,
    smoke,
    async ({ page, gallery }) => {
      const { cells, button } = gallery;
      const fox = await gallery.generate("fox", { count: 2 });
      await gallery.generate("cat");
      await gallery.open(role);
      await expect(cells).toHaveText(Array(3).fill(/Expires in 7 days/));
      await gallery.checkbox(1).check();
      await gallery.bar.getByRole("button", { name: "Keep" }).click();
      await expect(gallery.dialog).toContainText("1 image that you did not select");
      await button("Keep 2 images").click();
      await expect(cells).toHaveText([/catExpires/, /foxKept$/, /foxKept$/]);
      await gallery.purgeKept(fox);
      await gallery.generate("owl");
      await expect(cells).toHaveText([/owl/, /cat/, /foxKept/, /foxKept/]);
      await expect(gallery.checkbox(2)).toBeChecked();
      await page.reload();
      await gallery.search(gallery.topic.toUpperCase());
      await expect(cells).toHaveText([/owl/, /cat/, /foxKept/, /foxKept/]);
      await button("Kept").click();
      await expect(cells).toHaveText([/foxKept/, /foxKept/]);
      await gallery.expectThumbnails();
      await expectAccessible(page);
      await page.getByLabel("Search prompts").fill(`${gallery.topic} cat`);
      await expect(page.getByText("No prompt matches.")).toBeVisible();
    },
  );

  test(
    `${role}: delete spares kept and unselected images`,
    smoke,
    async ({ page, gallery, api }) => {
      const { cells, button, dialog } = gallery;
      const batch = await gallery.generate("batch", { count: 3 });
      await gallery.generate("fox", { keep: true });
      await gallery.generate("single");
      await gallery.open(role);
      await gallery.checkbox(0).click();
      await gallery.checkbox(2).click({ modifiers: ["Shift"] });
      await page.keyboard.press("Delete");
      await expect(dialog).toContainText("Kept images are not deleted.");
      await expectAccessible(page);
      await button("Delete 1 image").click();
      await expect(cells).toHaveText([/fox/, /batch/, /batch/, /batch/]);
      await expect(await api(role, `/api/v1/jobs/${batch.id}`)).toBeOK();
      await button("Delete").click();
      await expect(button("Delete 0 images")).toBeDisabled();
      await dialog.getByLabel("Also delete 2 images that I did not select").check();
      await button("Delete 3 images").click();
      await expect(cells).toHaveText([/fox/]);
      expect((await api(role, `/api/v1/jobs/${batch.id}`)).status()).toBe(404);
    },
  );

  test(`${role}: the keyboard selects, opens and compares`, async ({ page, gallery }) => {
    const { cells, bar, dialog } = gallery;
    const press = async (...keys: string[]) => {
      for (const key of keys) await page.keyboard.press(key);
    };
    await gallery.generate("cat", { count: 8 });
    await gallery.open(role);
    await expect(cells).toHaveCount(8);
    await press("Tab", "Enter");
    await expect(dialog).toBeVisible();
    await press("ArrowRight", "Escape");
    await expect(cells.nth(1).getByRole("button").first()).toBeFocused();
    await press("Control+a");
    await expect(bar).toContainText("8 selected");
    await press("Escape", "Space", "Shift+ArrowRight", "Shift+ArrowRight", "Shift+ArrowLeft");
    await expect(bar).toContainText("2 selected");
    await expect(gallery.checkbox(2)).toBeChecked();
    await gallery.button("Compare").press("Enter");
    await expect(dialog).toHaveAccessibleName("Compare images");
  });

  test(`${role}: partial failures are reported`, async ({ gallery, api, tolerate }) => {
    tolerate(/status of 404/);
    const { button, bar } = gallery;
    const [lost] = await gallery.generateMany(2, 1);
    await gallery.open(role);
    await button("Select all").click();
    await gallery.bar.getByRole("button", { name: "Keep" }).click();
    await api(role, "/api/v1/jobs/delete", { ids: [lost?.id] });
    await button("Keep 2 images").click();
    await expect(bar).toContainText("Kept 1 image. 1 image failed:");
    await expect(gallery.cells).toHaveCount(1);

    const [kept] = await gallery.generateMany(2, 1);
    await expect(gallery.cells).toHaveCount(3);
    await button("Select all").click();
    await button("Delete").click();
    await api(role, `/api/v1/jobs/${kept?.id}/keep`, {});
    await button("Delete 2 images").click();
    await expect(gallery.dialog).toContainText(/Deleted 1 image. 1 image failed:.*Kept images are/);
  });
}

test("an admin's confirmation names the tenants", async ({ gallery }) => {
  await gallery.generate("cat");
  await gallery.generate("dog", { tenant: "studio" }, "admin");
  await gallery.open("admin");
  await gallery.button("Select all").click();
  await gallery.button("Delete").click();
  await expect(gallery.dialog).toContainText("Tenants affected: app, studio");
  await gallery.button("Delete 2 images").click();
  await expect(gallery.cells).toHaveCount(0);
});

test.describe("on a phone", () => {
  test.use({ hasTouch: true, viewport: { width: 390, height: 844 } });

  test("taps extend a selection", async ({ page, gallery }) => {
    await gallery.generate("cat", { count: 4 });
    await gallery.open("generate");
    await gallery.checkbox(0).tap();
    await gallery.cells.nth(3).getByRole("button").first().tap();
    await expect(gallery.bar).toContainText("2 selected");
    await expectNoSidewaysScroll(page);
    await expectAccessible(page);
  });
});
