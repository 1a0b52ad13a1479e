/** Compares a gallery of 10,000 real images with one of 400: `npm run bench:gallery`. */

import type { Page } from "@playwright/test";
import { test } from "./gallery";
import { expect } from "./production";

const FRAMES = 300;
const SELECTIONS = 15;

test("scrolling and select all", async ({ page, gallery, signIn }) => {
  const measure = async (newJobs: number, images: string) => {
    await gallery.generateMany(newJobs, 16);
    await page.reload();
    await gallery.expectThumbnails();
    const firstMs = await selectAllMs(page);
    await expect(gallery.bar).toContainText(`${images} selected`);
    const repeats: number[] = [];
    while (repeats.length < SELECTIONS) {
      await gallery.button("Clear").click();
      repeats.push(await selectAllMs(page));
    }
    const selection = {
      "select all, first": firstMs,
      "select all, loaded": quantile(repeats, 0.5),
    };
    return new Map(Object.entries({ ...(await scrollMs(page)), ...selection }));
  };
  await signIn(page, "generate", "#/gallery");
  const [small, large] = [await measure(25, "400"), await measure(600, "10,000")];
  const round = (value: number) => Number(value.toFixed(2));
  const rows = [...small].map(([name, smallMs]) => {
    const largeMs = large.get(name) ?? NaN;
    const ratio = round(largeMs / smallMs);
    return [name, { "400 (ms)": round(smallMs), "10,000 (ms)": round(largeMs), ratio }];
  });
  console.table(Object.fromEntries(rows));
});

/** From the click until the selection is painted, with any pages that it has to load. */
function selectAllMs(page: Page): Promise<number> {
  return page.getByRole("button", { name: "Select all" }).evaluate(async (button: HTMLElement) => {
    await new Promise(requestAnimationFrame);
    const start = performance.now();
    button.click();
    do await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
    while (!document.querySelector(".gallery-cell.selected"));
    return performance.now() - start;
  });
}

/** Frame times have the display's interval as their floor, so it also reports the work in them. */
async function scrollMs(page: Page) {
  const session = await page.context().newCDPSession(page);
  await session.send("Performance.enable", { timeDomain: "threadTicks" });
  const frames = await page.evaluate(async (count) => {
    const times: number[] = [];
    const stepPx = 40;
    scrollTo(0, (document.body.scrollHeight - innerHeight - count * stepPx) / 2);
    let previous = await new Promise(requestAnimationFrame);
    while (times.length < count) {
      scrollBy(0, stepPx);
      const now = await new Promise(requestAnimationFrame);
      times.push(now - previous);
      previous = now;
    }
    scrollTo(0, 0);
    return times;
  }, FRAMES);
  const { metrics } = await session.send("Performance.getMetrics");
  await session.detach();
  const busyS = metrics.find(({ name }) => name === "TaskDuration")?.value ?? NaN;
  return {
    "scroll frame, median": quantile(frames, 0.5),
    "scroll frame, p95": quantile(frames, 0.95),
    "scroll frame, main thread CPU": (busyS * 1_000) / FRAMES,
  };
}

function quantile(values: number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length * share)] ?? NaN;
}
