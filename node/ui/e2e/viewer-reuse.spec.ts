import { appendFileSync, cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { png } from "./pictures";
import { expect, ROLES, test } from "./production";
import { smoke, unheard } from "./test";
import { button, current, field, generate, openInGallery, parameter, runJob, SLOW } from "./viewer";

test.describe.configure({ timeout: 400_000 });

const image = png(75, 70, [90, 140, 220]).toString("base64");
const mask = png(75, 70, [200, 200, 200]).toString("base64");
const loras = [{ name: "ink", weight: 0.35 }];
const NO_SIZE = { width: undefined, height: undefined, steps: undefined };

const REQUESTS: Record<string, object> = {
  "the model's defaults": NO_SIZE,
  "a LoRA, guidance and a negative prompt": { loras, guidance: 2.3, negative_prompt: "a dog" },
  "a literal prompt": {
    prompt: " a (red:1.2) [cat|dog] BREAK \\ <lora:none:much>\r\nNegative prompt: x ",
    negative_prompt: " (blue) ",
    raw_prompt: true,
    guidance: 1,
    loras,
  },
  "an escaped prompt": { prompt: String.raw`a \(red\) ((cat)) <lora:ink:-0.5>` },
  "a JSON prompt": { prompt: '{"subject": ["a (red) cat"]}', loras },
  "sampling options": {
    sampler: "euler_ancestral",
    scheduler: "beta",
    shift: 2.2,
    noise: "torch",
    count: 3,
  },
  "img2img with a mask": { image, mask, strength: 0.73, ...NO_SIZE },
  "img2img with the default strength": { image },
  "a ControlNet": {
    control: "union:0.8",
    control_image: image,
    control_end: 0.7,
    control_preprocess: "canny",
    canny_low: 20,
  },
  "ControlNet inpainting": { control: "union", image, mask },
  "an upscale": { upscale: 1.5, upscale_steps: 2, upscale_control: "union:0.5", count: 3 },
  "an upscaled input image": { image, upscale_width: 96, upscale_height: 96, ...NO_SIZE },
  "a width without a height": { height: undefined },
  "the third image of a job": { count: 3 },
  "a 19-digit seed": { seed: "9223372036854775809", count: 3 },
};

/** Fills the form with values that would change any image. */
async function clutterForm(page: Page): Promise<void> {
  const form = {
    prompt: "a fox <lora:ink:2>",
    width: "512",
    height: "512",
    steps: "3",
    seed: "99",
    count: "2",
    negative: "red",
    guidance: "7",
    guided: true,
    strength: "0.2",
    sampler: "lcm",
    scheduler: "simple",
    shift: "9",
    noise: "torch",
    control: "union",
    control_start: "0.5",
    upscale_by: "factor",
    upscale_strength: "0.9",
    upscale_only: true,
  };
  await page.evaluate(
    (text) => localStorage.setItem("atelier.form/atelier", text),
    JSON.stringify(form),
  );
  await page.reload();
  const file = { name: "old.png", mimeType: "image/png", buffer: png(96, 64, [200, 0, 0]) };
  await page.locator('input[data-for="source"]').setInputFiles(file);
  await page.locator('input[data-for="control"]').setInputFiles(file);
  await expect(page.locator(".chosen", { hasText: "old.png" })).toHaveCount(2);
}

const warning = (page: Page) => page.locator(".order-foot").getByRole("alert");

for (const role of ROLES) {
  for (const [name, request] of Object.entries(REQUESTS)) {
    test(
      `${role}: reuse reproduces ${name}`,
      name.includes("LoRA") ? smoke : {},
      async ({ page, signIn, api }) => {
        const job = await runJob(api, role, { prompt: "a cat", ...request });
        await signIn(page, role);
        await clutterForm(page);
        await page
          .getByRole("button", { name: /^Show “/ })
          .nth(job.count - 1)
          .click();
        await expect(parameter(current(page), "Job")).toHaveText(job.id);
        await button(page, "Reuse parameters").click();
        await expect(field(page, "Images")).toHaveValue("1");
        expect((await generate(page, api)).images[0]?.digest).toBe(job.images.at(-1)?.digest);
        await expect(warning(page)).toHaveCount(0);
      },
    );
  }

  test(`${role}: reuse reproduces a kept job that was purged`, async ({
    page,
    signIn,
    api,
    cluster,
  }) => {
    const prompt = unheard("a (purged:1.2) cat");
    const inputs = { image, mask, strength: 0.8, control: "union:0.7", control_image: mask };
    const options = { loras, guidance: 2, negative_prompt: "a dog", sampler: "dpmpp_2m" };
    const job = await runJob(api, role, {
      prompt,
      raw_prompt: true,
      keep: true,
      ...inputs,
      ...options,
    });
    await expect
      .poll(async () => (await api(role, `/api/v1/jobs/${job.id}`)).json(), SLOW)
      .toMatchObject({ archive: "archived" });
    await cluster.cli("job", "purge", "--yes", job.id);
    await signIn(page, role);
    await clutterForm(page);
    await button(await openInGallery(page, prompt), "Reuse parameters").click();
    expect((await generate(page, api)).images[0]?.digest).toBe(job.images[0]?.digest);
  });

  test(`${role}: reuse reports a changed LoRA and a lost input image`, async ({
    page,
    signIn,
    api,
    cluster,
    tolerate,
  }, info) => {
    tolerate(/status of 404.*\/artifacts\//);
    const [original, changed] = [
      join(cluster.directory, "ink.safetensors"),
      info.outputPath("pen.safetensors"),
    ];
    const weights = readFileSync(original);
    writeFileSync(changed, weights.fill(1, weights.length - 4));
    await cluster.cli("lora", "add", "pen", original);
    await runJob(api, role, { prompt: "a cat <lora:pen:1>", image });
    await signIn(page, role);
    await cluster.cli("lora", "add", "pen", changed);
    await button(page, "Reuse parameters").click();
    await expect(warning(page)).toHaveText(/^The LoRA pen is now another file[^.]*\.$/);

    await cluster.cli("lora", "remove", "pen");
    // Nodes collect a deleted job's input only after minutes.
    await page.route("**/api/v1/artifacts/*", (route) => route.fulfill({ status: 404 }));
    await button(page, "Reuse parameters").click();
    await expect(warning(page)).toContainText("The LoRA pen was removed.");
    await expect(warning(page)).toContainText("could not be loaded");
  });
}

test("reuse reports another active model version to both roles", async ({
  page,
  signIn,
  api,
  cluster,
}, info) => {
  await runJob(api, "generate", { prompt: "a cat" });
  const copy = info.outputPath("model");
  cpSync(join(import.meta.dirname, "../../diffusion/toy/model"), copy, { recursive: true });
  appendFileSync(join(copy, "transformer/config.json"), "\n\n");
  // A busy machine must not cause a rollback.
  await cluster.cli("config", "set", "models.slowdown_percent_max=0");
  await cluster.cli("model", "add", "tuned", copy);
  await cluster.cli("model", "rollout", "tuned", "--soak", "1s", "--wait");
  try {
    for (const role of ROLES) {
      await signIn(page, role);
      await expect(parameter(current(page), "Model version")).toHaveText(
        /^\S+ \(.+@\w{8}\) \[toy]$/,
      );
      await button(page, "Reuse parameters").click();
      await expect(warning(page)).toContainText(/but tuned \(.+\) is active/);
      await button(page, "Sign out").click();
      await expect(field(page, "API key")).toBeVisible();
    }
  } finally {
    await cluster.cli("model", "rollback", "--wait");
    await cluster.cli("config", "set", "models.slowdown_percent_max=default");
  }
});
