import { readFile } from "node:fs/promises";
import type { Page } from "@playwright/test";
import { expect, expectAccessible, expectNoSidewaysScroll, open, smoke, test, unheard } from "./test";

const FILES = [
  { path: "/", name: "page.html", type: "text/html; charset=utf-8" },
  { path: "/page.css", name: "page.css", type: "text/css; charset=utf-8" },
  { path: "/page.js", name: "page.js", type: "text/javascript; charset=utf-8" },
];

/**
 * Puts the page of a program that was built without Node into the place of the peer's own, under the same policy: a
 * second program would take minutes to build.
 */
async function servePlainPage(page: Page): Promise<void> {
  for (const { path, name, type } of FILES) {
    const body = await readFile(new URL(`../../http/src/web_ui/${name}`, import.meta.url));
    await page.route(({ pathname }) => pathname === path, async (route) => {
      const own = await route.fetch({ url: new URL("/", route.request().url()).href });
      const policy = own.headers()["content-security-policy"] ?? "";
      expect(policy).toContain("script-src 'self'");
      await route.fulfill({ status: 200, headers: { "content-type": type, "content-security-policy": policy }, body });
    });
  }
}

test("the plain page draws a picture, too", smoke, async ({ page }) => {
  const prompt = unheard("plain");
  await servePlainPage(page);
  await open(page);
  await page.getByLabel("Prompt", { exact: true }).fill(prompt);
  await page.getByLabel("Seed", { exact: true }).fill("7");
  await page.getByRole("button", { name: "Generate", exact: true }).click();
  await expect(page.locator("#state")).toHaveText(/^Done on node \d+$/);
  const picture = page.locator("#pictures").getByRole("img", { name: prompt });
  await expect(picture).toHaveJSProperty("complete", true);
  expect(await picture.evaluate((image: HTMLImageElement) => image.naturalWidth)).toBeGreaterThan(0);
  await expect(page.locator("#pictures figcaption")).toHaveText(`${prompt} · Seed 7`);
  await expect(page.locator("#gallery").getByRole("img", { name: prompt })).toHaveCount(1);
  await expectNoSidewaysScroll(page);
  await expectAccessible(page);
});
