import { expect, ROLES, test } from "./production";
import {
  expectAccessible,
  expectNoSidewaysScroll,
  LATE_CANCEL,
  order,
  smoke,
  state,
  unheard,
} from "./test";
import {
  button,
  current,
  field,
  generate,
  jobsWith,
  openInGallery,
  parameter,
  recent,
  runJob,
  SLOW,
} from "./viewer";

test.use({ viewport: { width: 1440, height: 900 } });
test.describe.configure({ timeout: 300_000 });

for (const role of ROLES) {
  test(
    `${role}: the current image is large and fully described`,
    smoke,
    async ({ page, signIn, api }) => {
      await signIn(page, role);
      await field(page, "Prompt").fill("a (red:1.3) <b>cat</b> <lora:ink:0.5>");
      await field(page, "Seed").fill("7");
      const job = await generate(page, api);
      const viewer = current(page);
      await expect(parameter(viewer, "Prompt")).toHaveText("a red <b>cat</b>");
      await expect(parameter(viewer, "Size")).toHaveText(/^\d+ × \d+$/);
      await expect(parameter(viewer, "Retention")).toContainText("7 days");
      expect((await viewer.getByRole("img").boundingBox())?.height).toBeGreaterThan(550);
      for (const place of [viewer, page.locator(".job-card")]) {
        await expect(place).toContainText("ink × 0.5");
        await expect(place).toContainText(String(job.model?.match(/.*@.{8}/)));
        await expect(place).toContainText("Warning: ");
      }
      await expectAccessible(page);
      const download = page.waitForEvent("download");
      await button(viewer, "Download").click();
      expect((await download).suggestedFilename()).toMatch(/_a-red-b-cat-b_7\.png$/);
      await viewer.getByTitle("Enlarge").click();
      await page.getByRole("dialog").getByRole("link", { name: job.id }).click();
      await expect(page).toHaveURL(new RegExp(`/atelier/#/jobs/${job.id}$`));
      await expect(page.getByRole("dialog")).toHaveCount(0);
    },
  );

  test(`${role}: previews and results are followed unless an image is picked`, async ({
    page,
    signIn,
    api,
    cluster,
    tolerate,
  }) => {
    tolerate(LATE_CANCEL);
    const old = await runJob(api, role, { prompt: unheard("picked"), seed: 1 });
    const prompt = unheard("followed");
    await signIn(page, role);
    const long = await order(page, { prompt: unheard("previewed"), steps: 50, count: 16 });
    await expect(current(page).getByRole("img", { name: "Preview of" })).toBeVisible(SLOW);
    await button(long, "Cancel").click();
    await expect(state(long)).toHaveText(/^Cancelled/);
    await cluster.cli("queue", "pause");
    try {
      await order(page, { prompt, steps: 2 });
      await expect(page.getByText("The queue is paused.")).toBeVisible();
      await recent(page, old.prompt, 1).click();
    } finally {
      await cluster.cli("queue", "resume");
    }
    await expect(page.locator(".job-state").first()).toHaveText(/^Done/, SLOW);
    await expect(page.getByText("The queue is paused.")).toBeHidden();
    await expect(parameter(current(page), "Prompt")).toHaveText(old.prompt);
    await field(page, "Follow new images").check();
    await expect(parameter(current(page), "Prompt")).toHaveText(prompt);
  });

  test(
    `${role}: single images of a batch are kept and deleted`,
    smoke,
    async ({ page, signIn, api }) => {
      const prompt = unheard("sorted");
      await signIn(page, role);
      const card = await order(page, { prompt, steps: 2, count: 4, seed: "1" });
      await expect(state(card)).toHaveText(/^Done: 4 images/, SLOW);
      await recent(page, prompt, 1).click();
      await button(current(page), "Keep").click();
      await expect(parameter(current(page), "Retention")).toHaveText("Kept", SLOW);
      await recent(page, prompt, 2).click();
      await button(current(page), "Delete").click();
      await button(page, "Delete 1 image").click();
      await expect(parameter(current(page), "Seed")).not.toHaveText("2");

      await card.locator(".tile").last().click();
      const dialog = page.getByRole("dialog");
      const id = await parameter(dialog, "Job").innerText();
      await button(dialog, "Delete").click();
      await button(page, "Delete 1 image").click();
      await expect(card.locator(".tile")).toHaveCount(2);
      await expect(parameter(dialog, "Job")).not.toHaveText(id);
      expect(await jobsWith(api, prompt)).toMatchObject([
        { seed: 1, archive: "archived" },
        { seed: 3, archive: "none" },
      ]);
    },
  );

  test(`${role}: two images are compared`, smoke, async ({ page, signIn, api }) => {
    const prompt = unheard("compared");
    await runJob(api, role, { prompt, seed: 1 });
    await runJob(api, role, { prompt, seed: 2, loras: [{ name: "ink", weight: 0.8 }] });
    await signIn(page, role);
    await recent(page, prompt, 2).click();
    await button(page, "Compare …").click();
    await recent(page, prompt, 2).press("ArrowRight");
    await button(page, "Compare with marked").click();
    const dialog = page.getByRole("dialog", { name: "Compare images" });
    const rows = dialog.locator("tbody tr");
    await expect(rows).toHaveText(["Seed21", "LoRAsink × 0.8–", /^LoRA ink digest/]);
    await button(dialog, "Slider").click();
    await dialog.getByRole("slider").press("ArrowLeft");
    await expect(dialog.getByRole("figure").last()).toHaveCSS("clip-path", /49%/);
    await expectAccessible(page);
    await button(dialog, "Swap").click();
    await expect(rows.first()).toHaveText("Seed12");
  });

  for (const [action, expected] of [
    ["Send to img2img", { image: expect.any(String), strength: 0.6 }],
    ["Send to ControlNet", { control_image: expect.any(String) }],
  ] as const) {
    test(`${role}: “${action}” leads from the gallery to the form`, async ({
      page,
      signIn,
      api,
    }) => {
      const { prompt } = await runJob(api, role, { prompt: unheard("sent"), seed: 5 });
      await signIn(page, role);
      await field(page, "Prompt").fill("a dog");
      await button(await openInGallery(page, prompt), action).click();
      await expect(page.getByRole("form").getByRole("img", { name: "_5.png" })).toBeVisible();
      await expect(field(page, "Prompt")).toBeFocused();
      expect(await generate(page, api)).toMatchObject(expected);
    });
  }

  test(`${role}: on a phone, Generate brings the image into view`, async ({ page, signIn }) => {
    await page.setViewportSize({ width: 390, height: 740 });
    await page.emulateMedia({ colorScheme: "dark" });
    await signIn(page, role);
    const prompt = unheard("phone");
    await expect(state(await order(page, { prompt, steps: 2 }))).toHaveText(/^Done/, SLOW);
    await expect(current(page).getByRole("img", { name: prompt })).toBeInViewport({ ratio: 1 });
    await expectNoSidewaysScroll(page);
    await expectAccessible(page);
  });
}
