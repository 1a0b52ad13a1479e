import { readFile } from "node:fs/promises";
import { peers } from "./peers";
import { expect, expectAccessible, expectNoSidewaysScroll, LATE_CANCEL, open, order, smoke, state, test, unheard } from "./test";

test("a picture is drawn, opens large, and can be had again", smoke, async ({ page }) => {
  const prompt = unheard("a cat on a blue background");
  await open(page);
  const row = await order(page, { prompt, seed: "7" });
  await expect(state(row)).toHaveText(/^Done on node \d+ in /);
  await row.getByRole("button", { name: `Enlarge “${prompt}”` }).click();
  const dialog = page.getByRole("dialog");
  const picture = dialog.getByRole("img", { name: prompt });
  await expect(picture).toHaveJSProperty("complete", true);
  expect(await picture.evaluate((image: HTMLImageElement) => image.naturalWidth)).toBeGreaterThan(0);
  await expectAccessible(page);

  await dialog.getByRole("button", { name: "Copy parameters" }).click();
  await expect(dialog.getByText("Copied")).toBeVisible();
  expect(await page.evaluate(() => navigator.clipboard.readText())).toMatch(new RegExp(`^${prompt}\n.*Seed: 7, Size: `));
  await expect(dialog.getByText("Copied")).toBeHidden();
  await dialog.getByRole("button", { name: "Copy image" }).click();
  await expect(dialog.getByText("Copied")).toBeVisible();

  const download = page.waitForEvent("download");
  await dialog.getByRole("button", { name: "Download" }).click();
  const path = await (await download).path();

  await dialog.getByRole("button", { name: "Reuse parameters" }).click();
  await expect(dialog).toBeHidden();
  await expect(page.getByLabel("Prompt", { exact: true })).toBeFocused();
  await expect(page.getByLabel("Seed", { exact: true })).toHaveValue("7");

  // The downloaded file says how it was drawn.
  await page.getByLabel("Prompt", { exact: true }).fill("");
  await page.locator('input[data-for="parameters"]').setInputFiles({
    name: "cat.png", mimeType: "image/png", buffer: await readFile(path),
  });
  await expect(page.getByText("Loaded the parameters of cat.png.")).toBeVisible();
  await expect(page.getByLabel("Prompt", { exact: true })).toHaveValue(prompt);
});

test("steps and previews are seen, and a reload loses nothing", smoke, async ({ page }) => {
  const prompt = unheard("steps");
  await open(page);
  let row = await order(page, { prompt, steps: 50, count: 12 });
  await expect(state(row)).toHaveText(/On node \d+, step \d+ of 50 · \d+ of 12 done/);
  await expect(page.getByRole("img", { name: `Preview of “${prompt}”` })).toBeVisible();
  // At once: a job that has ended by then stands in the gallery alone.
  await page.reload();
  row = page.locator("li[data-job]", { hasText: prompt });
  await expect(state(row)).toHaveText(/step|Done/);
  await expectAccessible(page);
  await expect(state(row)).toHaveText(/^Done/, { timeout: 60_000 });
  await expect(row.locator(".tile")).toHaveCount(12);
});

test("the keyboard alone draws, and another tab shows the job", smoke, async ({ page, context, tolerate }) => {
  tolerate(LATE_CANCEL);
  const prompt = unheard("keyboard");
  await open(page);
  await page.getByLabel("Steps", { exact: true }).fill("50");
  await page.getByLabel("Images", { exact: true }).fill("16");
  await page.getByLabel("Prompt", { exact: true }).fill(prompt);
  const other = await context.newPage();
  await open(other);
  await page.bringToFront();
  await page.keyboard.press("Control+Enter");
  await expect(page.locator("li[data-job]", { hasText: prompt })).toBeVisible();
  await expect(other.locator("li[data-job]", { hasText: prompt })).toBeVisible();
  await page.locator("li[data-job]", { hasText: prompt }).getByRole("button", { name: "Cancel" }).click();
  await expect(other.locator("li[data-job]", { hasText: prompt }).locator(".job-state")).toHaveText(/^Cancelled/);
});

test("a job is cancelled while it is drawn, and another goes on", async ({ page, tolerate }) => {
  tolerate(LATE_CANCEL);
  await open(page);
  const kept = unheard("kept");
  const left = unheard("cancelled");
  const keptRow = await order(page, { prompt: kept, steps: 30, count: 4 });
  const leftRow = await order(page, { prompt: left, steps: 50, count: 16 });
  await expect(state(leftRow)).toHaveText(/step/);
  await leftRow.getByRole("button", { name: "Cancel" }).click();
  await expect(state(leftRow)).toHaveText(/^Cancelled/);
  await expect(state(keptRow)).toHaveText(/^Done/, { timeout: 60_000 });
  await page.getByRole("button", { name: "Clear finished" }).click();
  await expect(page.getByText("You have no active jobs.")).toBeVisible();
});

test("every peer shows the same recent images", smoke, async ({ page }) => {
  const prompt = unheard("gallery");
  await open(page);
  const row = await order(page, { prompt });
  await expect(state(row)).toHaveText(/^Done/);
  const gallery = page.getByRole("region", { name: "Recent images" });
  const titles = () => gallery.getByRole("button").evaluateAll((tiles) => tiles.map((tile) => tile.getAttribute("title")));
  await page.reload();
  await expect(gallery.getByRole("button").first()).toHaveAttribute("title", prompt);
  const here = await titles();
  await open(page, "", 1);
  await expect(gallery.getByRole("button").first()).toHaveAttribute("title", prompt);
  await expect.poll(titles).toEqual(here);
});

test("whoever changes the peer finds the own job there, and follows it", async ({ page }) => {
  const prompt = unheard("changed peer");
  await page.request.post(`${peers[0]}/api/v1/jobs`, { data: { prompt, steps: 50, count: 16 } });
  const row = page.locator("li[data-job]", { hasText: prompt });
  await open(page, "", 1);
  await page.getByText(/^Other active jobs: \d+$/).click();
  await page.getByRole("button", { name: `Follow: ${prompt}` }).click();
  await expect(state(row)).toHaveText(/step \d+ of 50/);
  await row.getByRole("button", { name: "Cancel" }).click();
  await expect(state(row)).toHaveText("Cancelled");
});

test("faults of the form are told at their fields, and sent nowhere", async ({ page }) => {
  await open(page);
  await page.getByLabel("Size", { exact: true }).selectOption("custom");
  await page.getByLabel("Width", { exact: true }).fill("2049");
  await page.getByRole("button", { name: "Generate", exact: true }).click();
  await expect(page.getByText("Enter a prompt.")).toBeVisible();
  await expect(page.getByText(/^Width: .* from 64 to 2048\.$/)).toBeVisible();
  await expect(page.getByLabel("Prompt", { exact: true })).toBeFocused();
  await expect(page.getByText("You have no active jobs.")).toBeVisible();
});

test("the dice takes a seed, and the lock keeps the one that was drawn last", smoke, async ({ page }) => {
  await open(page);
  const seed = page.getByLabel("Seed", { exact: true });
  const dice = page.getByRole("button", { name: "Pick a random seed and lock it" });
  const lock = page.getByRole("button", { name: "Lock the seed" });
  await expect(seed).toHaveAttribute("placeholder", "random");
  await expect(lock).toHaveAttribute("aria-pressed", "false");
  await dice.click();
  await expect(lock).toHaveAttribute("aria-pressed", "true");
  await expect(seed).toHaveValue(/^\d+$/);
  const first = await seed.inputValue();
  await dice.click();
  await expect(seed).not.toHaveValue(first);
  await lock.click();
  await expect(seed).toHaveValue("");

  // By chance each order has a seed of its own, until one is kept.
  const drawn = async () => {
    const answer = page.waitForResponse((response) => response.request().method() === "POST");
    await page.getByRole("button", { name: "Generate", exact: true }).click();
    // As text: a number would lose digits.
    return /"seed":(\d+)/.exec(await (await answer).text())?.[1] ?? "";
  };
  await page.getByLabel("Prompt", { exact: true }).fill(unheard("seeds"));
  await page.getByLabel("Steps", { exact: true }).fill("1");
  const seeds = [await drawn(), await drawn()];
  expect(seeds[1]).not.toBe(seeds[0]);
  await expect(page.locator("li[data-job]")).toHaveCount(2);
  await lock.click();
  await expect(seed).toHaveValue(seeds[1] ?? "");
  expect(await drawn()).toBe(seeds[1]);
});

test("a size is chosen, typed, or left to the model", smoke, async ({ page, tolerate }) => {
  tolerate(/status of 400/);
  const orders: { width?: number }[] = [];
  await page.route("**/api/v1/jobs", (route) => {
    if (route.request().method() !== "POST") return route.fallback();
    const order = route.request().postDataJSON() as { width?: number };
    orders.push(order);
    // Large pictures take a processor long; the small one is drawn.
    if (order.width === 128) return route.fallback();
    return route.fulfill({ status: 400, json: { error: { code: "invalid_argument", message: "too large for a test" } } });
  });
  await open(page);
  const prompt = unheard("sizes");
  await page.getByLabel("Prompt", { exact: true }).fill(prompt);
  const size = page.getByLabel("Size", { exact: true });
  const draw = async () => {
    const sent = orders.length;
    await page.getByRole("button", { name: "Generate", exact: true }).click();
    await expect.poll(() => orders.length).toBe(sent + 1);
  };
  await expect(size.locator("option:checked")).toHaveText(/default\)?$/);
  await draw();
  await size.selectOption("832 × 1248");
  await draw();
  await size.selectOption("custom …");
  await expect(page.getByLabel("Width", { exact: true })).toHaveValue("832");
  await page.getByLabel("Width", { exact: true }).fill("128");
  await page.getByLabel("Height", { exact: true }).fill("64");
  await draw();
  const besides = { prompt, count: 1, priority: 5 };
  expect(orders).toEqual([besides, { ...besides, width: 832, height: 1248 }, { ...besides, width: 128, height: 64 }]);
  await page.locator("li[data-job] .tile").click();
  const picture = page.getByRole("dialog").getByRole("img", { name: prompt });
  await expect(picture).toHaveJSProperty("naturalWidth", 128);
  await expect(picture).toHaveJSProperty("naturalHeight", 64);
});

test("a refusal is told with a countdown, and sent again it is the same job", smoke, async ({ page, tolerate }) => {
  tolerate(/status of 503/);
  const keys: (string | undefined)[] = [];
  await page.route("**/api/v1/jobs", async (route) => {
    if (route.request().method() !== "POST") return route.fallback();
    keys.push(route.request().headers()["idempotency-key"]);
    if (keys.length > 1) return route.fallback();
    const body = JSON.stringify({ error: { code: "unavailable", message: "no leader is known" } });
    return route.fulfill({ status: 503, headers: { "retry-after": "2", "x-served-by": "1" }, body });
  });
  const prompt = unheard("refused");
  await open(page);
  await page.getByLabel("Prompt", { exact: true }).fill(prompt);
  await page.getByRole("button", { name: "Generate", exact: true }).click();
  await expect(page.getByText("Rejected: no leader is known")).toBeVisible();
  await expect(page.getByRole("button", { name: /Try again in \d s/ })).toBeDisabled();
  await page.getByRole("button", { name: "Try again", exact: true }).click();
  await expect(page.locator("li[data-job]", { hasText: prompt }).locator(".job-state")).toHaveText(/^Done/);
  expect(keys[0]).toBeTruthy();
  expect(keys[1]).toBe(keys[0]);
});

test("a job that the cluster has forgotten is told, and the others go on", async ({ page, tolerate }) => {
  tolerate(/status of 404/);
  await page.addInitScript(() => {
    localStorage.setItem("atelier.open", JSON.stringify(["01ARZ3NDEKTSV4RRFFQ69G5FAV"]));
  });
  await open(page);
  await expect(page.getByText("This job no longer exists.").first()).toBeVisible();
  const row = await order(page, { prompt: unheard("still draws") });
  await expect(state(row)).toHaveText(/^Done/);
});

test.describe("in Chinese", () => {
  test.use({ locale: "zh-CN" });
  test("the page is Chinese, and the choice of a language is remembered", smoke, async ({ page }) => {
    await open(page);
    await expect(page.locator("html")).toHaveAttribute("lang", "zh-CN");
    await page.getByLabel("提示词", { exact: true }).fill(unheard("蓝色背景上的猫"));
    await page.getByRole("button", { name: "生成", exact: true }).click();
    await expect(page.locator(".job-state").first()).toHaveText(/^完成/);
    await expectAccessible(page);
    await page.getByRole("button", { name: "English" }).click();
    await page.reload();
    await expect(page.locator("html")).toHaveAttribute("lang", "en");
    await expect(page.getByRole("heading", { name: "Your jobs" })).toBeVisible();
  });

  test("a refusal is Chinese, with its bound; one that is too new keeps the peer's words", async ({ page, tolerate }) => {
    tolerate(/status of 503/);
    const refusals = [
      { code: "full", message: "the queue is full", details: [{ code: "queue_full", args: { limit: "7000" } }] },
      { code: "full", message: "the moon is full" },
    ];
    await page.route("**/api/v1/jobs", (route) => {
      const error = route.request().method() === "POST" ? refusals.shift() : undefined;
      if (!error) return route.fallback();
      return route.fulfill({ status: 503, headers: { "retry-after": "1", "x-served-by": "1" }, json: { error } });
    });
    await open(page);
    await page.getByLabel("提示词", { exact: true }).fill(unheard("满"));
    await page.getByRole("button", { name: "生成", exact: true }).click();
    await expect(page.getByText("未被接受：队列已满，上限为 7000 个任务；请稍后重试", { exact: true })).toBeVisible();
    await page.getByRole("button", { name: "重试", exact: true }).click();
    await expect(page.getByText("未被接受：已达上限，请稍后重试（the moon is full）", { exact: true })).toBeVisible();
    await page.getByRole("button", { name: "重试", exact: true }).click();
    await expect(page.locator(".job-state").first()).toHaveText(/^完成/);
  });
});

test.describe("on a phone", () => {
  test.use({ viewport: { width: 360, height: 740 } });
  test("nothing is wider than the screen", smoke, async ({ page }) => {
    await open(page);
    const long = `${"averylongwordwithoutanyspace".repeat(8)} ${unheard("phone")}`;
    const row = await order(page, { prompt: long });
    await expectNoSidewaysScroll(page);
    await expect(state(row)).toHaveText(/^Done/);
    await expectNoSidewaysScroll(page);
    await row.locator(".tile").first().click();
    await expectNoSidewaysScroll(page);
    await page.keyboard.press("Escape");
    await open(page, "#/cluster");
    await page.getByRole("button", { name: "Members" }).click();
    await expectNoSidewaysScroll(page);
    // Nor does a table hide its buttons at the side.
    for (const [hash, name] of [["#/settings", "Change: queue.jobs_max"], ["#/cluster", "Drain: node 1"]] as const) {
      await open(page, hash);
      const button = page.getByRole("button", { name });
      await button.scrollIntoViewIfNeeded();
      const box = await button.boundingBox();
      expect(box && box.x >= 0 && box.x + box.width <= 360, name).toBe(true);
    }
    await page.getByRole("button", { name: "Audit log" }).click();
    await expect(page.locator("#trail tbody tr").first()).toBeVisible();
    const tables = page.locator(".scrolls");
    expect(await tables.evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).length)).toBe(0);
    await expectAccessible(page);
  });
});

test("the dark scheme has enough contrast", async ({ page }) => {
  await page.emulateMedia({ colorScheme: "dark" });
  await open(page);
  await expect(page.getByRole("heading", { name: "Your jobs" })).toBeVisible();
  await expectAccessible(page);
});
