/** Locators and steps that the tests of the Generate page and the viewer share. */

import type { APIResponse, Locator, Page } from "@playwright/test";
import type { Job } from "../src/wire";
import { expect } from "./production";

type Api = (key: string, path: string, data?: unknown) => Promise<APIResponse>;

/** For the cluster to generate on a busy machine. */
export const SLOW = { timeout: 120_000 };

export const button = (within: Page | Locator, name: string) =>
  within.getByRole("button", { name, exact: true });
export const field = (page: Page, label: string) => page.getByLabel(label, { exact: true });
export const current = (page: Page) => page.getByRole("region", { name: "Current image" });
export const recent = (page: Page, prompt: string, seed: string | number) =>
  button(page, `Show “${prompt}”, seed ${seed}`);
export const parameter = (viewer: Locator, label: string) =>
  viewer.locator(`dt:text-is("${label}") + dd`);

/** Runs a small job through the API. */
export async function runJob(api: Api, key: string, request: object): Promise<Job> {
  const small = { width: 64, height: 64, steps: 2, wait: true };
  const response = await api(key, "/api/v1/jobs", { ...small, ...request });
  await expect(response).toBeOK();
  return response.json();
}

/** Presses Generate, and returns the job once it has succeeded. */
export async function generate(page: Page, api: Api): Promise<Job> {
  const submitted = page.waitForResponse("**/api/v1/jobs");
  await button(page, "Generate").click();
  const response = await submitted;
  expect(response.ok(), await response.text()).toBe(true);
  const { id } = await response.json();
  await expect(page.locator(`[data-job="${id}"]`)).toHaveAttribute("data-phase", "succeeded", SLOW);
  return (await api("admin", `/api/v1/jobs/${id}`)).json();
}

/** Returns the jobs with this prompt, by seed. */
export async function jobsWith(api: Api, prompt: string): Promise<Job[]> {
  const response = await api("admin", `/api/v1/jobs?search=${encodeURIComponent(prompt)}`);
  const { jobs }: { jobs: Job[] } = await response.json();
  return jobs.sort((a, b) => Number(a.seed) - Number(b.seed));
}

/** Opens the gallery, and there the only image with this prompt. */
export async function openInGallery(page: Page, prompt: string): Promise<Locator> {
  await page.getByRole("link", { name: "All images" }).click();
  await expect(current(page)).toHaveCount(0);
  await page.getByRole("button", { name: `Enlarge “${prompt}”` }).click();
  return page.getByRole("dialog", { name: prompt });
}
