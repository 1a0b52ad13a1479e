import type { BrowserContext, Page } from "@playwright/test";
import { expect, ROLES, test } from "./production";
import { smoke } from "./test";

const keyInput = (page: Page) => page.getByLabel("API key", { exact: true });
const signOut = (page: Page) => page.getByRole("button", { name: "Sign out" });
const storage = (page: Page) => page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));

async function newTab(context: BrowserContext, base: string): Promise<Page> {
  const tab = await context.newPage();
  await tab.goto(`${base}/#/jobs`);
  return tab;
}

async function remember(page: Page, key: string): Promise<void> {
  await page.getByLabel("Remember on this device").check();
  await keyInput(page).fill(key);
  await page.keyboard.press("Enter");
  await expect(signOut(page)).toBeVisible();
}

for (const role of ROLES) {
  test(
    `${role}: tabs share the key, and sign out together`,
    smoke,
    async ({ page, context, cluster, signIn }) => {
      const earlier = await newTab(context, cluster.proxy);
      await expect(keyInput(earlier)).toBeVisible();
      await signIn(page, role, "#/jobs");
      await expect(signOut(earlier)).toBeVisible();
      const later = await newTab(context, cluster.proxy);
      await expect(signOut(later)).toBeVisible();
      expect(await page.evaluate(() => JSON.stringify(localStorage))).not.toContain("atk_");

      // This tab misses the sign-out, and still has the key in its session storage.
      await earlier.goto("about:blank");
      await signOut(later).click();
      await expect(keyInput(page)).toBeVisible();
      await earlier.goBack();
      for (const tab of [earlier, page, later]) {
        await expect(keyInput(tab)).toBeVisible();
        expect(await storage(tab)).not.toContain("atk_");
      }
    },
  );

  test(`${role}: only a remembered key outlasts the last tab`, async ({
    page,
    context,
    cluster,
    signIn,
  }) => {
    await signIn(page, role, "#/jobs");
    await page.close();
    const second = await newTab(context, cluster.proxy);
    await remember(second, cluster[`${role}_key`]);
    await second.close();
    const third = await newTab(context, cluster.proxy);
    await signOut(third).click();
    await expect(keyInput(third)).toBeVisible();
    expect(await storage(third)).not.toContain("atk_");
  });
}

test("each path prefix of a host has its own key", async ({ context, cluster }) => {
  const other = `${cluster.proxy}-other`;
  const sent = new Set<string | undefined>();
  await context.route(`${other}/**`, async (route) => {
    sent.add(route.request().headers().authorization);
    await route.fallback({ url: route.request().url().replace(other, cluster.proxy) });
  });
  const first = await newTab(context, cluster.proxy);
  await remember(first, cluster.admin_key);
  const second = await newTab(context, cluster.proxy);
  await expect(signOut(second)).toBeVisible();

  await second.goto(`${other}/#/jobs`);
  await remember(second, cluster.generate_key);
  await signOut(second).click();
  await expect(keyInput(second)).toBeVisible();
  expect(sent).toEqual(new Set([undefined, `Bearer ${cluster.generate_key}`]));
  await first.reload();
  await expect(first.getByText("admin (admin)")).toBeVisible();
});
