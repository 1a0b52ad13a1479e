import type { APIResponse, Page } from "@playwright/test";
import { expect, ROLES, test } from "./production";
import { expectAccessible, expectNoSidewaysScroll, smoke, unheard } from "./test";

const QUICK = { width: 64, height: 64, steps: 1 };
/** Runs until the test cancels it. */
const ENDLESS = { width: 512, height: 512, steps: 50, count: 16 };
const SLOW = { timeout: 120_000 };

test.describe.configure({ timeout: 300_000 });

const phase = (page: Page) => page.locator(".summary").getByRole("status");
const attempt = (page: Page, number: number) =>
  page.locator("#job-timeline li", { hasText: `Attempt ${number}` });

async function idOf(request: Promise<APIResponse>): Promise<string> {
  const response = await request;
  await expect(response).toBeOK();
  return (await response.json()).id;
}

async function confirm(page: Page, action: string, id: string): Promise<void> {
  await page.getByRole("button", { name: `${action} job` }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog.locator("code")).toHaveText(`atelier job ${action} ${id}`);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(dialog).toBeHidden();
}

for (const role of ROLES) {
  test(`${role}: jobs are filtered and paged, by a URL that can be reloaded`, async ({
    page,
    cluster,
    api,
    signIn,
  }) => {
    const prompt = unheard("<b>猫</b> & 100% #1?");
    await cluster.cli("queue", "pause");
    const ids = [await idOf(api("admin", "/api/v1/jobs", { ...QUICK, prompt, tenant: "other" }))];
    while (ids.length <= 51)
      ids.push(await idOf(api("generate", "/api/v1/jobs", { ...QUICK, prompt })));
    await signIn(page, role, "#/jobs");
    const rows = page.locator(".job-table tbody tr");
    await page.getByLabel("Prompt or job id").pressSequentially(prompt.toUpperCase());
    await page.getByLabel("Phase").selectOption("queued");
    await expect(page).toHaveURL(/search=.*phase=queued/);
    await expect(rows).toHaveCount(50);
    await page.getByRole("link", { name: "Next" }).click();
    await page.reload();
    await expect(page.getByLabel("Prompt or job id")).toHaveValue(prompt.toUpperCase());
    await expect(rows.locator('[data-name="Tenant"]')).toHaveText(
      role === "admin" ? ["app", "other"] : ["app"],
    );
    await expect(rows.first()).toContainText(prompt);
    await expectAccessible(page);
    await page.getByRole("link", { name: "Previous" }).click();
    await expect(rows).toHaveCount(50);
    await rows.first().getByRole("link", { name: "app", exact: true }).click();
    await expect(page.getByLabel("Tenant")).toHaveValue("app");
    await expect(page.getByText("Page 1, 51 jobs in total")).toBeVisible();
    await page.setViewportSize({ width: 390, height: 844 });
    await expectNoSidewaysScroll(page);

    await cluster.cli("job", "cancel", ...ids);
    await cluster.cli("queue", "resume");
    await expect(page.getByText("No jobs found.")).toBeVisible();
    await page.getByRole("link", { name: "Clear filters" }).click();
    await expect(rows).toHaveCount(50);
    await page.getByLabel("Node").fill("3");
    await expect(page.getByText("No jobs found.")).toBeVisible();
  });

  test(
    `${role}: a pasted id opens the job, which is viewed and kept`,
    smoke,
    async ({ page, api, signIn }) => {
      const request = { ...QUICK, prompt: "a (cat:1.3) <lora:ink:0.5>" };
      const id = await idOf(api(role, "/api/v1/jobs", request));
      await signIn(page, role, "#/jobs");
      await page.getByLabel("Prompt or job id").fill(` ${id.toLowerCase()} `);
      await expect(attempt(page, 1)).toContainText(/Succeeded node \d/, SLOW);
      await expect(page.locator("#job-parameters")).toContainText("ink");
      await expect(page.getByText(/^Warning: /)).toBeVisible();
      await expect(page.locator("#job-images img")).toHaveJSProperty("naturalWidth", 64);
      await expectAccessible(page);
      await page.locator("#job-images img").click();
      await expect(page.getByRole("dialog")).toContainText("ink");
      await page.keyboard.press("Escape");
      await confirm(page, "keep", id);
      await expect(page.locator(".summary")).toContainText("Copied", SLOW);
      await page.setViewportSize({ width: 390, height: 844 });
      await expectNoSidewaysScroll(page);
    },
  );

  test(`${role}: a failed job shows its error and is retried; the retry is cancelled`, async ({
    page,
    cluster,
    api,
    signIn,
  }) => {
    await cluster.cli("config", "set", "jobs.attempts_max=1");
    const id = await idOf(
      api(role, "/api/v1/jobs", { ...ENDLESS, prompt: "a cat", max_runtime_s: 1 }),
    );
    await cluster.cli("config", "undo");
    await signIn(page, role, `#/jobs/${id}`);
    await expect(phase(page)).toHaveText("Failed", SLOW);
    const [{ node, error }] = (await (await api(role, `/api/v1/jobs/${id}`)).json())
      .failed_attempts;
    await expect(attempt(page, 1)).toContainText(`Failed node ${node}${error}`);
    await expect(attempt(page, 1)).toContainText(/\d\d:\d\d:\d\d/);

    await cluster.cli("queue", "pause");
    await confirm(page, "retry", id);
    await expect(page.locator(".summary").getByRole("link", { name: id })).toBeVisible();
    await expect(page.locator("#job-timeline")).toContainText("The queue is paused");
    await confirm(page, "cancel", page.url().slice(-id.length));
    await expect(phase(page)).toHaveText("Cancelled");
    await cluster.cli("queue", "resume");
  });
}

test("another tenant's job and invalid URLs get an explanation", async ({
  page,
  cluster,
  api,
  signIn,
  tolerate,
}) => {
  tolerate(/status of (400|404|422)/);
  const id = await idOf(api("admin", "/api/v1/jobs", { ...QUICK, prompt: "a cat" }));
  await signIn(page, "generate", `#/jobs/${id}`);
  await expect(page.getByRole("alert")).toContainText("Job not found");
  for (const [path, cause] of [
    ["?node=north", "node: expected an integer"],
    ["?phase=done", "done"],
    ["/abc", "26"],
  ] as const) {
    await page.goto(`${cluster.proxy}/#/jobs${path}`);
    await expect(page.getByRole("alert")).toContainText(cause);
  }
});

test(
  "counts lead to a running job, whose page shows the loss of its worker",
  smoke,
  async ({ page, cluster, api, signIn, tolerate }) => {
    tolerate(/status of 50[234]|net::ERR_/);
    const id = await idOf(api("generate", "/api/v1/jobs", { ...ENDLESS, prompt: "a cat" }));
    await signIn(page, "admin", "#/cluster");
    for (const count of [
      '#queue tr a[href$="running&tenant=app"]',
      '#queue dd a[href$="running"]',
    ]) {
      await page.locator(count, { hasText: "1" }).click();
      await expect(page.getByRole("link", { name: id })).toBeVisible();
      await page.goBack();
    }
    const { node } = await (await api("admin", `/api/v1/jobs/${id}`)).json();
    await page.locator(`#members a[href$="running&node=${node}"]`).click();
    await page.getByRole("link", { name: id }).click();
    await expect(attempt(page, 1)).toContainText(`Running node ${node}`);

    await cluster.node("kill", node);
    await expect(attempt(page, 2)).toContainText(`Running node ${3 - node}`, SLOW);
    await expect(attempt(page, 1)).toContainText(`Interrupted node ${node}`);
    await page.reload();
    await expect(attempt(page, 1)).toContainText("The worker stopped responding");
    await confirm(page, "cancel", id);
    await expect(attempt(page, 2)).toContainText("Cancelled");

    await page.goto(`${cluster.proxy}/#/cluster`);
    const outage = page.locator("#events tr", { hasText: `Node ${node} was down` });
    const ended = outage.locator("td").last();
    await expect(outage).toBeVisible(SLOW);
    await expect(ended).not.toContainText(/\d/);
    await cluster.node("start", node);
    await expect(ended).toContainText(/\d\d:\d\d/, SLOW);
  },
);
