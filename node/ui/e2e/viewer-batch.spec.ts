import type { Page, Route } from "@playwright/test";
import { png } from "./pictures";
import { expect, ROLES, test } from "./production";
import { LATE_CANCEL, order, smoke, state, unheard } from "./test";
import { button, field, generate, jobsWith, runJob, SLOW } from "./viewer";

test.describe.configure({ timeout: 300_000 });

/** Handles the page's second submission, and lets the others pass. */
async function onSecondJob(page: Page, handle: (route: Route) => unknown): Promise<void> {
  let seen = 0;
  await page.route("**/api/v1/jobs", (route) => (++seen === 2 ? handle(route) : route.fallback()));
}

for (const role of ROLES) {
  test(
    `${role}: a batch uploads once and equals one job of several images`,
    smoke,
    async ({ page, signIn, api }) => {
      const [prompt, buffer] = [unheard("batch"), png(64, 64, [90, 140, 220])];
      const urls: string[] = [];
      page.on("request", (request) => urls.push(request.url()));
      await signIn(page, role);
      await page
        .locator('input[data-for="source"]')
        .setInputFiles({ name: "sky.png", mimeType: "image/png", buffer });
      const card = await order(page, { prompt, steps: 2, count: 3, seed: "41" });
      await expect(state(card)).toHaveText(/^Done: 3 images/, SLOW);
      expect(urls.filter((url) => url.endsWith("/artifacts"))).toHaveLength(1);
      const jobs = await jobsWith(api, prompt);
      const whole = await runJob(api, role, {
        prompt,
        image: jobs[0]?.image,
        strength: 0.6,
        count: 3,
        seed: 41,
      });
      expect(jobs.map((job) => job.images[0]?.digest)).toEqual(whole.images.map((it) => it.digest));
    },
  );

  test(`${role}: a lost response and a reload create no duplicate`, async ({
    page,
    signIn,
    api,
    tolerate,
  }) => {
    tolerate(/ERR_FAILED/);
    const prompt = unheard("resumed");
    await signIn(page, role);
    await onSecondJob(page, (route) => route.fetch().then(() => route.abort()));
    const card = await order(page, { prompt, steps: 2, count: 3 });
    await expect(card).toContainText("Retrying will not create a duplicate job.");
    await page.reload();
    await expect(state(card)).toHaveText(/^Done/, SLOW);
    const seeds = (await jobsWith(api, prompt)).map((job) => Number(job.seed));
    expect(seeds.map((seed) => seed - Math.min(...seeds))).toEqual([0, 1, 2]);
  });

  test(`${role}: a rejected request is not sent again on reload`, async ({
    page,
    signIn,
    api,
    tolerate,
  }) => {
    tolerate(/status of 4\d\d.*\/jobs$/);
    await signIn(page, role);
    await field(page, "Prompt").fill("a cat <lora:unknown:1>");
    await button(page, "Generate").click();
    await expect(page.getByText(/^Rejected: /)).toBeVisible();
    const bodies: (string | null)[] = [];
    page.on("request", (request) => bodies.push(request.postData()));
    await page.reload();
    await field(page, "Prompt").fill("a dog");
    await generate(page, api);
    expect(bodies.filter(Boolean)).toEqual([expect.stringContaining("a dog")]);
  });

  test.describe(`${role}: in a paused queue`, () => {
    test.beforeEach(({ cluster }) => cluster.cli("queue", "pause"));
    test.afterEach(({ cluster }) => cluster.cli("queue", "resume"));

    test("a partial refusal is reported, and a retry submits the rest", async ({
      page,
      signIn,
      api,
      cluster,
      tolerate,
    }) => {
      tolerate(/status of (429|503).*\/jobs$/);
      const prompt = unheard("partial");
      const card = page.locator(".job-card");
      await signIn(page, role);
      await cluster.cli("config", "set", "queue.tenant_jobs_max=2");
      try {
        await order(page, { prompt, steps: 2, count: 4, seed: "1" });
        await expect(card).toContainText("accepted only 2 of 4 images. Rejected: ");
      } finally {
        await cluster.cli("config", "set", "queue.tenant_jobs_max=default");
      }
      await button(card, "Try again").click();
      await expect.poll(() => jobsWith(api, prompt)).toHaveLength(4);
      await page.reload();
      await expect(state(card)).toHaveText(/^Queued.* 0 of 4 done$/);
      await expect(card.getByRole("progressbar")).toHaveCount(1);
      await button(card, "Cancel").click();
      await expect
        .poll(() => jobsWith(api, prompt))
        .toMatchObject([1, 2, 3, 4].map((seed) => ({ seed, phase: "cancelled" })));
    });

    test("a job that finishes before Cancel arrives is no error", async ({
      page,
      signIn,
      cluster,
      tolerate,
    }) => {
      tolerate(LATE_CANCEL);
      const held: Route[] = [];
      await signIn(page, role);
      await page.route("**/api/v1/jobs/*", (route) =>
        route.request().method() === "DELETE" ? held.push(route) : route.fallback(),
      );
      const card = await order(page, { prompt: unheard("late"), steps: 2 });
      await button(card, "Cancel").click();
      await cluster.cli("queue", "resume");
      await expect(state(card)).toHaveText(/^Done/, SLOW);
      const conflict = page.waitForResponse((response) => response.status() === 409);
      await held[0]?.continue();
      await (await conflict).finished();
      await button(card, "Dismiss").click();
      await expect(page.getByText("Could not cancel")).toBeHidden();
    });

    test("Cancel also stops a job that is being submitted", async ({ page, signIn, api }) => {
      const prompt = unheard("stopped");
      const held: Route[] = [];
      await signIn(page, role);
      await onSecondJob(page, (route) => held.push(route));
      const card = await order(page, { prompt, count: 4 });
      await expect.poll(() => held.length).toBe(1);
      await button(card, "Cancel").click();
      await held[0]?.continue();
      await expect(state(card)).toHaveText("Cancelled · 0 of 2 done");
      expect(await jobsWith(api, prompt)).toHaveLength(2);
    });
  });
}
