/** From one image to the next: the form's states, Vary and Inpaint, keys, and the gallery's address. */

import type { Page } from "@playwright/test";
import { png } from "./pictures";
import { expect, test } from "./production";
import { expectAccessible, order, smoke, state, unheard } from "./test";
import { button, current, field, jobsWith, runJob, SLOW } from "./viewer";

async function expectNoPlaceholder(page: Page): Promise<void> {
  await page.locator("form.order details").evaluateAll((all) => {
    for (const details of all) details.setAttribute("open", "");
  });
  const text = await page.locator("form.order").textContent();
  // A field without a text of its own shows its name.
  expect(text).not.toMatch(/not available|undefined|NaN|null|\[object|\b[a-z]+_[a-z]+\b/);
}

test("no state of the form has a placeholder", smoke, async ({ page, signIn }) => {
  await signIn(page, "generate");
  await expect(page.locator("#control option")).toHaveCount(2);
  const visitChoices = async () => {
    await expectNoPlaceholder(page);
    const seen = new Set<string>();
    for (;;) {
      const ids = await page
        .locator("form.order select")
        .evaluateAll((all) => all.map((it) => it.id));
      const id = ids.find((it) => it !== "" && !seen.has(it));
      if (!id) return seen;
      seen.add(id);
      const count = await page.locator(`#${id} option`).count();
      for (const index of new Set([0, count - 1])) {
        await page.locator(`#${id}`).selectOption({ index });
        await expectNoPlaceholder(page);
      }
    }
  };
  expect(await visitChoices()).toContain("control_preprocess");

  const image = { name: "sky.png", mimeType: "image/png", buffer: png(192, 128, [90, 140, 220]) };
  await page.locator('input[data-for="source"]').setInputFiles(image);
  await button(page, "Paint a mask …").click();
  await expect(page.getByRole("application")).toHaveAttribute("aria-busy", "false");
  await page.locator(".mask-stage").click();
  await button(page, "Done").click();
  await expect(page.getByRole("button", { name: "Edit the mask" })).toBeVisible();
  expect(await visitChoices()).toContain("mask_mode");
  for (const checkbox of await page.locator("form.order input[type=checkbox]").all()) {
    if (await checkbox.isVisible()) await checkbox.click();
    await expectNoPlaceholder(page);
  }
});

test("a rejection does not head the next image", async ({ page, signIn, tolerate }) => {
  tolerate(/status of 40[04]/);
  await signIn(page, "generate");
  await field(page, "Prompt").fill("a cat <lora:mistyped:0.8>");
  await button(page, "Generate").click();
  await expect(page.locator(".results-status")).toContainText("Submitting failed");

  const card = await order(page, { prompt: unheard("a dog"), steps: 1 });
  await expect(state(card)).toHaveText(/^Done/, SLOW);
  await expect(page.locator(".results-status")).not.toContainText("failed");
  await expect(page.locator(".job-card").first()).toContainText("a dog");
});

test("Vary uses another seed, and Inpaint opens the painter", async ({ page, api, signIn }) => {
  const prompt = unheard("a fox");
  await runJob(api, "generate", { prompt, seed: 7, steps: 3 });
  await signIn(page, "generate", `#/gallery?q=${encodeURIComponent(prompt)}`);
  await page.getByRole("button", { name: `Enlarge “${prompt}”` }).click();
  await page.getByRole("button", { name: /^Vary/ }).click();
  await expect(page.locator(".job-card")).toHaveAttribute("data-phase", "succeeded", SLOW);
  const [first, varied] = await jobsWith(api, prompt);
  expect(varied).toMatchObject({ steps: 3, width: 64, height: 64 });
  expect(varied?.seed).not.toBe(first?.seed);
  await expectAccessible(page);

  await field(page, "Prompt").fill("something else");
  await current(page)
    .getByRole("button", { name: /^Inpaint/ })
    .click();
  await expect(page.getByRole("application")).toHaveAttribute("aria-busy", "false");
  await page.locator(".mask-stage").click();
  await button(page, "Done").click();
  await expect(field(page, "Prompt")).toHaveValue(prompt);
  await expect(page.getByRole("button", { name: "Edit the mask" })).toBeVisible();
});

test("keys generate and cancel from any field, and the table says why a job waits", async ({
  page,
  cluster,
  signIn,
}) => {
  const prompt = unheard("an owl");
  await cluster.cli("queue", "pause");
  try {
    await signIn(page, "generate");
    await field(page, "Prompt").fill(prompt);
    await field(page, "Seed").press("Control+Enter");
    await expect(page.locator(".job-card")).toHaveAttribute("data-phase", "queued");
    await page.getByRole("link", { name: "Jobs", exact: true }).click();
    await expect(page.locator("tr", { hasText: prompt })).toContainText("queue to be resumed");

    await page.goBack();
    await field(page, "Steps").press("Control+Alt+Enter");
    await expect(page.locator(".job-card")).toHaveAttribute("data-phase", "cancelled");
  } finally {
    await cluster.cli("queue", "resume");
  }
});

test("the gallery finds words in any order, and Back undoes each step", async ({
  page,
  api,
  signIn,
}) => {
  const word = unheard("x").replace(" ", "");
  for (const colour of ["blue", "red"]) {
    await runJob(api, "generate", { prompt: `a cat on a ${colour} background ${word}` });
  }
  await signIn(page, "generate", `#/gallery?q=${word}`);
  const [cells, viewer] = [page.locator(".gallery-cell"), page.getByRole("dialog")];
  await expect(cells).toHaveCount(2);
  await expect(page.locator(".gallery-days h2").first()).toContainText(/\d{4}/);
  await expectAccessible(page);

  await page.getByLabel("Search prompts").fill(`Blue cat ${word}`);
  await expect(cells).toHaveText([/blue/]);
  await cells.getByRole("button", { name: /^Enlarge/ }).click();
  await expect(page).toHaveURL(/q=Blue\+cat.*image=/);
  await page.reload();
  await expect(viewer).toContainText("blue background");

  await page.goBack();
  await expect(viewer).toBeHidden();
  await expect(page.getByLabel("Search prompts")).toHaveValue(`Blue cat ${word}`);
  await page.goForward();
  await expect(viewer).toBeVisible();
  await page.keyboard.press("Escape");
  await expect(page).not.toHaveURL(/image=/);
  await button(page, "Kept").click();
  await expect(cells).toHaveCount(0);
  await page.goBack();
  await expect(cells).toHaveCount(1);
});
