import { expect, test } from "./production";
import { expectAccessible } from "./test";

const SMALL = { prompt: "a cat", width: 64, height: 64, steps: 2 };

test("an admin limits a key, and sees the scaling signal", async ({
  page,
  cluster,
  api,
  signIn,
}) => {
  const key = (await cluster.cli("key", "create", "trial", "--role", "generate")).trim();
  await signIn(page, "admin", "#/cluster");
  await expect(page.locator("#scaling")).toContainText("Slots needed");
  await page.getByRole("button", { name: "Limits: trial" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Images per day").fill("1");
  await expect(dialog.locator("code")).toHaveText(
    "atelier key limit trial --jobs-per-minute 0 --images-per-day 1",
  );
  await expectAccessible(page);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(page.locator("#keys")).toContainText("1 images/day");
  expect((await api(key, "/api/v1/jobs", { ...SMALL, count: 2 })).status()).toBe(400);
});

test("a tenant sees only its own usage", async ({ page, cluster, api, signIn }) => {
  const key = (await cluster.cli("key", "create", "metered", "--role", "generate")).trim();
  for (const caller of ["generate", key]) {
    await expect(await api(caller, "/api/v1/jobs", { ...SMALL, wait: true })).toBeOK();
  }
  await signIn(page, key, "#/jobs");
  await expect(page.locator("#usage").getByRole("rowheader")).toHaveText(["metered"]);
  await expectAccessible(page);
});
