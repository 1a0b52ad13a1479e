import { readFile } from "node:fs/promises";
import { expect, test } from "./production";
import { expectAccessible, expectNoSidewaysScroll } from "./test";

const TEXT = "<b>a caption</b>";
const node = (class_type: string, inputs: object) => ({ class_type, inputs });
const WORKFLOW = {
  1: node("EmptyImage", { width: 96, height: 64, batch_size: 1, color: 0x3366cc }),
  2: node("SaveImage", { images: ["1", 0], filename_prefix: "still" }),
  3: node("TestSaveVideo", { images: ["1", 0], filename_prefix: "clip", size: 2_000 }),
  4: node("PrimitiveString", { value: TEXT }),
  5: node("PreviewAny", { source: ["4", 0] }),
};

test.beforeAll(({ cluster }) => cluster.addPool());

test("a workflow's outputs are in the gallery and on its page", async ({ page, api, signIn }) => {
  const response = await api("generate", "/api/v1/workflows", { workflow: WORKFLOW, wait: true });
  const { id, phase } = await response.json();
  expect(phase).toBe("succeeded");

  await signIn(page, "generate", `#/jobs/${id}`);
  await expect(page.locator("#job-texts dd")).toHaveText(TEXT);
  await expect(page.locator("#job-images img")).toHaveJSProperty("naturalWidth", 96);
  await expect(page.locator("#job-parameters")).not.toContainText("Sampler");
  await expectAccessible(page);
  const saved = async (button: string) => {
    const download = page.waitForEvent("download");
    await page.getByRole("button", { name: button, exact: true }).click();
    return download;
  };
  const graph = await readFile(await (await saved("Download workflow")).path(), "utf8");
  expect(JSON.parse(graph).prompt).toEqual(WORKFLOW);

  await page.getByRole("link", { name: "Gallery" }).click();
  await page.locator(".gallery-cell > button", { hasText: "MP4" }).click();
  await expect(page.getByRole("dialog").locator("video")).toBeVisible();
  await expect(page.getByRole("button", { name: "Copy parameters" })).toHaveCount(0);
  expect((await saved("Download")).suggestedFilename()).toMatch(/_studio_\d\.mp4$/);
});

test("a packed result shows its frames, a page at a time", async ({ page, api, signIn }) => {
  const frames = node("EmptyImage", { ...WORKFLOW[1].inputs, batch_size: 81 });
  const workflow = { 1: frames, 2: WORKFLOW[2] };
  const response = await api("generate", "/api/v1/workflows", { workflow, wait: true });
  const { id } = await response.json();
  const downloads = new Set<string>();
  page.on("request", (request) => {
    if (/\/(images|outputs)\/\d/.test(request.url())) downloads.add(request.url());
  });

  await signIn(page, "generate", `#/jobs/${id}`);
  const images = page.locator("#job-images img");
  await expect(images).toHaveCount(64);
  await expect(images.first()).toHaveJSProperty("naturalWidth", 96);
  expect([...downloads].filter((url) => url.includes(`${id}/images`))).toEqual([]);
  expect([...downloads].filter((url) => url.endsWith("/outputs/80"))).toEqual([]);

  await page.getByRole("button", { name: "Show more (17 left)" }).click();
  await expect(images).toHaveCount(81);
  await images.last().click();
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download", exact: true }).click();
  expect((await download).suggestedFilename()).toMatch(/_studio_80\.png$/);
});

test("an admin admits a tenant to a pool", async ({ page, cluster, api, signIn }) => {
  const key = (await cluster.cli("key", "create", "guest", "--role", "generate")).trim();
  const submit = () => api(key, "/api/v1/workflows", { pool: "studio", workflow: WORKFLOW });
  expect((await submit()).status()).toBe(403);

  await page.setViewportSize({ width: 390, height: 800 });
  await signIn(page, "admin", "#/cluster");
  await page.getByRole("button", { name: "Change the tenants of studio" }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("run code on the pool's servers");
  await dialog.getByLabel("Tenants").fill("app, guest");
  await expectAccessible(page);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(page.locator("#pools")).toContainText("app, guest");
  await expectNoSidewaysScroll(page);
  await expect(await submit()).toBeOK();
});
