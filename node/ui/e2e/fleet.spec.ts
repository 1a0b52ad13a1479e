import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, PROGRAMS, test } from "./production";
import { expectAccessible } from "./test";

const SMALL = { prompt: "a cat", width: 64, height: 64, steps: 2 };

test("an admin limits a key, and sees the scaling signal", async ({
  page,
  cluster,
  api,
  signIn,
}) => {
  const key = (await cluster.cli("key", "create", "trial", "--role", "generate")).trim();
  await signIn(page, "admin", "#/cluster");
  await expect(page.locator("#scaling")).toContainText("Slots needed");
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await page.getByRole("button", { name: "Limits: trial" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Images per day").fill("1");
  await expect(dialog.locator("code")).toHaveText(
    "atelier key limit trial --jobs-per-minute 0 --images-per-day 1",
  );
  await expectAccessible(page);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(page.locator("#keys")).toContainText("1 image/day");
  expect((await api(key, "/api/v1/jobs", { ...SMALL, count: 2 })).status()).toBe(400);
});

test("a tenant sees only its own usage", async ({ page, cluster, api, signIn }) => {
  const key = (await cluster.cli("key", "create", "metered", "--role", "generate")).trim();
  for (const caller of ["generate", key]) {
    await expect(await api(caller, "/api/v1/jobs", { ...SMALL, wait: true })).toBeOK();
  }
  await signIn(page, key, "#/jobs");
  await expect(page.locator("#usage").getByRole("rowheader")).toHaveText(["metered"]);
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download CSV" }).click();
  const csv = await readFile(await (await download).path(), "utf8");
  expect(csv.trim()).toBe((await cluster.cli("usage", "--excel", "--tenant", "metered")).trim());
  expect(csv).toMatch(/^\ufefftenant,/);
  await expectAccessible(page);
});

test("a worker is listed until its key is revoked", async ({ page, cluster, signIn }) => {
  const token = (await cluster.cli("worker", "token", "rented")).trim();
  const flags = ["--no-engine", "--http", "127.0.0.1:0", "--data", join(cluster.directory, "w")];
  const worker = spawn(`${PROGRAMS}/atelierd`, ["worker", token, ...flags], { stdio: "ignore" });
  const exit = once(worker, "exit");
  try {
    await signIn(page, "admin", "#/cluster");
    const row = page.locator("#workers tbody tr");
    await expect(row).toContainText(/no engine.*rented.*node \d/, { timeout: 60_000 });
    await expect(page.locator("#members")).not.toContainText("worker://");
    await page.getByRole("link", { name: "Keys", exact: true }).click();
    await expect(page.locator("#keys")).toContainText("atelier worker token NAME");
    await expect(page.getByRole("button", { name: "Limits: rented" })).toBeHidden();
    await page.getByRole("button", { name: "Revoke: rented" }).click();
    await expect(page.getByRole("dialog")).toContainText("Its workers are removed");
    await page.getByRole("button", { name: "Confirm" }).click();
    await expect(page.getByRole("dialog")).toBeHidden();
    await page.getByRole("link", { name: "Cluster", exact: true }).click();
    await expect(page.locator("#members")).toBeVisible();
    await expect(page.locator("#workers")).toBeHidden();
  } finally {
    worker.kill("SIGKILL");
    await exit;
  }
});

test("of 1,000 workers the faulty one is first, and a stale signal is marked", async ({
  page,
  signIn,
}) => {
  const detail = "<img src=x> no CUDA";
  await page.route("**/api/v1/cluster", async (route) => {
    const json = await (await route.fetch()).json();
    const workers = Array.from({ length: 1_000 }, (_, index) => ({
      ...json.members[0],
      node: 100 + index,
      address: `worker://gpu-${index}`,
      role: "learner",
      leader: false,
      labels: { "atelier/ephemeral": "true" },
      worker: { key: "spot", attached_to: 1, ...(index === 999 && { engine: "unfit", detail }) },
    }));
    await route.fulfill({ json: { ...json, members: [...json.members, ...workers] } });
  });
  await page.route("**/api/v1/scaling", async (route) =>
    route.fulfill({ json: { ...(await (await route.fetch()).json()), stale: true } }),
  );
  await signIn(page, "admin", "#/cluster");
  const rows = page.locator("#workers tbody tr");
  await expect(rows).toHaveCount(20);
  await expect(rows.first()).toContainText(new RegExp(`gpu-999.*engine unfit.*${detail}`));
  await expect(page.locator("#scaling")).toContainText("Do not scale on them");
  await expectAccessible(page);
  await page.getByLabel("Search workers").fill("gpu-500");
  await expect(rows).toHaveCount(1);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
