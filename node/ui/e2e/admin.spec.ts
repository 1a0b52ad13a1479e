import type { Page } from "@playwright/test";
import { expect, test } from "./production";
import { expectAccessible, expectNoSidewaysScroll, smoke } from "./test";

async function confirm(page: Page, command: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await expect(dialog.locator("code")).toHaveText(command);
  await dialog.getByRole("button", { name: "Confirm" }).click();
}

const ALL = ["Generate", "Gallery", "Jobs", "Cluster", "Backups", "Keys", "Settings"];
const OPERATE = ALL.filter((name) => name !== "Keys");
const PAGES = { generate: ALL.slice(0, 3), view: OPERATE.slice(3), operate: OPERATE, admin: ALL };

// A refused request is a console error, which fails the test.
for (const [role, names] of Object.entries(PAGES)) {
  test(`${role}: its pages fit a phone and make no refused request`, async ({
    page,
    cluster,
    signIn,
  }) => {
    const key = await cluster.cli("key", "create", `pages-${role}`, "--role", role);
    await page.setViewportSize({ width: 390, height: 844 });
    await signIn(page, key.trim());
    await expect(page.locator(".top nav a")).toHaveText(names);
    for (const name of ALL.slice(1)) {
      await page.goto(`${cluster.proxy}/#/${name.toLowerCase()}`);
      await expect(page.getByRole("heading", { level: 1 })).toHaveText(name);
      await expect(page.getByText("Loading …")).toHaveCount(0);
      await expect(page.getByText("cannot open this page")).toHaveCount(
        names.includes(name) ? 0 : 1,
      );
      await expectNoSidewaysScroll(page);
      if (role === "view") await expect(page.locator('a[href^="#/jobs"]')).toHaveCount(0);
    }
    await page.close();
    await cluster.cli("key", "revoke", `pages-${role}`);
  });
}

test("on a phone, the Cluster page's panels open on demand", async ({ page, signIn }) => {
  await page.setViewportSize({ width: 390, height: 844 });
  await signIn(page, "admin", "#/cluster");
  await expect(page.locator("#queue")).toContainText("Succeeded");
  const folded = page.getByRole("button", { expanded: false });
  await expect(page.locator("#trail")).toBeVisible();
  await expect(page.getByText("Loading …")).toHaveCount(0);
  expect(await folded.count()).toBeGreaterThanOrEqual(5);
  while ((await folded.count()) > 0) await folded.first().click();
  await expect(page.locator('#regions [data-name="Members"]').first()).toHaveText(/^node \d$/);
  await expectNoSidewaysScroll(page);
  await expectAccessible(page);
});

test(
  "a key is created, shown once, used and revoked",
  smoke,
  async ({ page, api, signIn, tolerate }) => {
    tolerate(/status of 409/);
    await signIn(page, "admin", "#/keys");
    await page.getByRole("button", { name: "Create key" }).click();
    const dialog = page.getByRole("dialog");
    await dialog.getByLabel("Name").fill("admin");
    await confirm(page, "atelier key create admin --role generate");
    await expect(dialog.getByRole("alert")).toContainText("exists");
    await dialog.getByLabel("Name").fill("ann@shop");
    await dialog.getByLabel("Role").selectOption("operate");
    await dialog.getByLabel("Tenant").fill("shop");
    await dialog.getByLabel("Expires").fill("90");
    await expectAccessible(page);
    await confirm(page, "atelier key create ann@shop --role operate --tenant shop --expires 90d");
    const secret = await page.getByText(/^atk_/).innerText();
    const { key } = await (await api(secret, "/api/v1/auth/whoami")).json();
    expect(key).toMatchObject({ name: "ann@shop", role: "operate", tenant: "shop" });
    expect((key.expires_ms - key.created_ms) / 86_400_000).toBeCloseTo(90);
    await expectAccessible(page);
    await page.getByRole("button", { name: "Dismiss" }).click();
    await expect(page.getByText(secret)).toHaveCount(0);

    await page.getByRole("button", { name: "Revoke: ann@shop" }).click();
    await expect(dialog).not.toContainText("You are signed in with this key");
    await confirm(page, "atelier key revoke ann@shop");
    await expect(page.locator("#keys")).not.toContainText("ann@shop");
    await expect.poll(async () => (await api(secret, "/api/v1/jobs")).status()).toBe(401);
  },
);

test("revoking one's own key warns, and signs out", async ({ page, cluster, signIn, tolerate }) => {
  tolerate(/status of 401/);
  await signIn(
    page,
    (await cluster.cli("key", "create", "own", "--role", "admin")).trim(),
    "#/keys",
  );
  await page.getByRole("button", { name: "Revoke: own" }).click();
  await expect(page.getByRole("dialog")).toContainText("You are signed in with this key");
  await confirm(page, "atelier key revoke own");
  await expect(page.getByText("Your key has expired or was revoked")).toBeVisible();
});

test("a backup is made on demand, and listed", smoke, async ({ page, context, api, signIn }) => {
  test.setTimeout(300_000);
  await signIn(page, "admin", "#/backups");
  await page.getByRole("button", { name: "Back up now" }).click();
  await page.getByLabel("Full backup").check();
  const before = await (await api("admin", "/api/v1/backups")).text();
  const sent = context.waitForEvent("request", (request) => request.method() === "POST");
  await confirm(page, "atelier cluster backup --full");
  expect((await sent).postDataJSON()).toEqual({ full: true });
  const newest = page.locator("#backups tbody tr").first();
  await expect(async () =>
    expect(before).not.toContain(await newest.locator("th").getAttribute("title")),
  ).toPass();
  await expect(newest).toContainText("completefull");
  await expect(page.locator("#backups")).toContainText("The newest complete backup is");
});

test("faulty backups do not count as the newest, and errors are shown", async ({
  page,
  cluster,
  signIn,
}) => {
  await cluster.cli("cluster", "backup");
  // Other tests share the bucket, so the faults are added to the real response.
  await page.route("**/api/v1/backups", async (route) => {
    const json = await (await route.fetch()).json();
    const [real] = json.storage.backups;
    json.storage.backups = [
      { ...real, place: "a", missing_images: 2 },
      { ...real, made_ms: real.made_ms - 3.5 * 86_400_000 },
      { ...real, place: "b", made_ms: 0, damage: "truncated" },
    ];
    json.directory = { configured: true, error: "not mounted", backups: [] };
    await route.fulfill({ json });
  });
  await signIn(page, "admin", "#/backups");
  for (const text of [
    "backup is 3 d",
    "damaged: 2",
    "Missing images: 2",
    "truncated",
    "not mounted",
  ])
    await expect(page.locator("#backups")).toContainText(text);
  await page.unrouteAll({ behavior: "wait" });
});

test("the backups panel reports a bucket that is down", async ({ page, cluster, signIn }) => {
  test.setTimeout(300_000);
  await cluster.node("kill", "storage");
  await signIn(page, "admin", "#/backups");
  await expect(page.locator("#backups .callout.fail")).toContainText("Could not load", {
    timeout: 120_000,
  });
  await cluster.node("start", "storage");
});

test("settings are grouped, searched and changed", async ({ page, cluster, signIn }) => {
  await signIn(page, "admin", "#/settings");
  await expect(page.getByRole("group", { name: "Worker health" })).toContainText(
    "health.failed_checks",
  );
  await expect(page.locator("#config tbody tr").first()).toContainText(/retention.age_s.*7 days/);
  await page.getByLabel("Search settings").fill("no such thing");
  await expect(page.getByText("No setting matches.")).toBeVisible();
  await page.getByLabel("Search settings").fill("Regions FAILBACK_s");
  await expect(page.locator("#config h3")).toHaveText(["Regions"]);
  await page.getByRole("button", { name: "Change: regions.failback_s" }).click();
  await expect(page.locator("#setting")).toHaveValue("5min");
  await page.locator("#setting").fill("2h");
  await page.keyboard.press("Enter");
  await expect(page.locator("#history li").first()).toContainText("→ 7200");
  await expect(page.locator("#config")).toContainText("2 hours");
  await cluster.cli("config", "undo");
});
