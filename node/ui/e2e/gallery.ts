/** The fixture `gallery`: creates jobs with a prompt of the test's own, and operates the page. */

import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Download, Page } from "@playwright/test";
import type { Job } from "../src/wire";
import { test as base, expect } from "./production";
import { unheard } from "./test";

interface Gallery extends ReturnType<typeof locators> {
  /** Begins every prompt of this test. */
  topic: string;
  generate(prompt: string, options?: object, key?: string): Promise<Job>;
  generateMany(jobs: number, count: number): Promise<Job[]>;
  /** Signs in and searches for the topic. */
  open(key: string): Promise<void>;
  purgeKept(job: Job): Promise<void>;
}

export const test = base.extend<{ gallery: Gallery }>({
  gallery: async ({ page, api, cluster, signIn }, use) => {
    const [topic, ui] = [unheard("set"), locators(page)];
    const ids: string[] = [];
    const generate: Gallery["generate"] = async (prompt, options, key = "generate") => {
      const request = { prompt: `${topic} ${prompt}`, ...TINY, ...options };
      const job = await (await api(key, "/api/v1/jobs", request)).json();
      expect(job).toMatchObject({ phase: "succeeded" });
      ids.push(job.id);
      return job;
    };
    await use({
      ...ui,
      topic,
      generate,
      generateMany: (jobs, count) => inGroups(jobs, (n) => generate(`job ${n}`, { count })),
      open: async (key) => {
        await signIn(page, key, "#/gallery");
        await ui.search(topic);
      },
      purgeKept: async ({ id }) => {
        const read = async () => (await api("admin", `/api/v1/jobs/${id}`)).json();
        await expect.poll(read, { timeout: 60_000 }).toMatchObject({ archive: "archived" });
        await cluster.cli("job", "purge", id, "--yes");
      },
    });
    await page.close();
    await expect(await api("admin", "/api/v1/jobs/delete", { ids })).toBeOK();
  },
});

const TINY = { width: 64, height: 64, steps: 1, seed: 1, wait: true };

async function inGroups(total: number, generate: (n: number) => Promise<Job>): Promise<Job[]> {
  const jobs: Job[] = [];
  while (jobs.length < total) {
    const length = Math.min(8, total - jobs.length);
    jobs.push(...(await Promise.all(Array.from({ length }, (_, n) => generate(jobs.length + n)))));
  }
  return jobs;
}

function locators(page: Page) {
  const cells = page.locator(".gallery-cell");
  return {
    cells,
    bar: page.getByRole("region", { name: "Selection" }),
    dialog: page.getByRole("dialog"),
    button: (name: string) => page.getByRole("button", { name, exact: true }),
    checkbox: (position: number) => cells.nth(position).getByRole("checkbox"),
    search: async (text: string) => {
      const listed = page.waitForResponse(/[?&]words=/);
      await page.getByLabel("Search prompts").fill(text);
      await listed;
    },
    expectThumbnails: async () => {
      const areLoaded = (all: Element[]) =>
        all.length > 0 && all.every((cell) => cell.querySelector("img")?.naturalWidth);
      await expect.poll(() => cells.evaluateAll(areLoaded), { timeout: 60_000 }).toBe(true);
    },
  };
}

/** Extracts a download with `unzip`, which also verifies the checksums. */
export async function unzip(download: Download): Promise<Map<string, Buffer>> {
  const directory = test.info().outputPath(download.suggestedFilename());
  const env = { ...process.env, LC_ALL: "C.UTF-8" };
  execFileSync("unzip", ["-q", await download.path(), "-d", directory], { env });
  return new Map(readdirSync(directory).map((name) => [name, readFileSync(join(directory, name))]));
}
