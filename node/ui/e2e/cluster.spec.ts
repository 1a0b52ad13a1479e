import { peers } from "./peers";
import { expect, expectAccessible, open, order, smoke, test, unheard } from "./test";

test("members, queue and plots are shown as they are", smoke, async ({ page }) => {
  await open(page, "#/cluster");
  const members = page.getByRole("region", { name: "Members" }).first();
  await expect(members.locator("tbody tr")).not.toHaveCount(0);
  await expect(members.getByText("leader", { exact: true })).toHaveCount(1);
  await expect(page.locator("#queue")).toContainText("Succeeded");
  await expect(page.locator(".uplot canvas")).toHaveCount(2);
  await expectAccessible(page);
});

test("the queue panel lists served models", async ({ page }) => {
  // The demo has no upstream, so its queues are added to the real response.
  await page.route("**/api/v1/queue*", async (route) => {
    const idle = { queued: 0, delayed: 0, running: 0, oldest_ms: 0, jobs_max: 1024, slots: 0, nodes: [2] };
    const served = [{ ...idle, model: "<b>chat</b>", queued: 3, running: 4, slots: 4 }, { ...idle, model: "voice" }];
    await route.fulfill({ json: { ...(await (await route.fetch()).json()), served } });
  });
  await open(page, "#/cluster");
  await expect(page.locator("#queue tr", { hasText: "<b>chat</b>" })).toContainText("4 of 4 busy");
  await expect(page.locator("#queue tr", { hasText: "voice" })).toContainText("No ready worker");
  await expectAccessible(page);
  await page.getByRole("link", { name: "voice" }).click();
  await expect(page.getByLabel("Served model")).toHaveValue("voice");
  await expect(page.getByText("No jobs found.")).toBeVisible();
  await page.unrouteAll({ behavior: "wait" });
});

test("a cluster without backups or keys explains how to set them up", async ({ page }) => {
  await open(page, "#/backups");
  await expect(page.locator("#backups")).toContainText("[storage]");
  await expect(page.getByRole("button", { name: "Back up now" })).toBeHidden();
  await open(page, "#/keys");
  await expect(page.locator("#keys")).toContainText("Callers without a key have the role admin");
});

test("a job that ends is seen in the plots", async ({ page }) => {
  await open(page, "#/cluster");
  await expect(page.locator("#queue")).toContainText("Succeeded");
  // Two looks at least lie before it.
  await page.waitForResponse((response) => response.url().includes("/api/v1/queue"));
  await page.waitForResponse((response) => response.url().includes("/api/v1/queue"));
  await page.getByRole("link", { name: "Generate" }).click();
  await order(page, { prompt: unheard("plotted") });
  await page.getByRole("link", { name: "Cluster" }).click();
  await expect(page.getByRole("img", { name: /Job latency in seconds: median/ })).toBeVisible();
});

test("a setting is changed with a reason, told in the history and the event log, and taken back", smoke, async ({ page }) => {
  await open(page, "#/settings");
  const row = page.locator("#config tbody tr", { hasText: "queue.jobs_max" });
  await expect(row).toContainText("100,000");
  await page.getByRole("button", { name: "Change: queue.jobs_max" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("queue.jobs_max", { exact: true }).fill("7000");
  const why = unheard("more disks");
  await dialog.getByLabel("Reason").fill(why);
  await expect(dialog.locator("code")).toHaveText(
    new RegExp(`^atelier config set queue\\.jobs_max=7000 --expect-version \\d+ --reason "${why}"$`),
  );
  await expectAccessible(page);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(dialog).toBeHidden();
  await expect(row).toContainText("7,000");
  await expect(row).toContainText("changed");
  const last = page.locator("#history .versions > li").first();
  await expect(last).toContainText(why);
  await expect(last).toContainText("queue.jobs_max: default → 7000");
  await expectAccessible(page);

  await last.getByRole("button", { name: "Revert" }).click();
  await expect(dialog).toContainText("queue.jobs_max: 7000 → default");
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(dialog).toBeHidden();
  await expect(row).not.toContainText("changed");
  await expect(last).toContainText("queue.jobs_max: 7000 → default");
  await open(page, "#/cluster");
  await expect(page.locator("#trail tbody tr", { hasText: why })).toHaveCount(1);
});

test("what somebody else changed meanwhile is not taken back", async ({ page, tolerate }) => {
  tolerate(/status of 409/);
  const set = async (most: number | null) => {
    const told = await page.request.patch(`${peers[0]}/api/v1/config`, { data: { set: { "queue.jobs_max": most } } });
    expect(told.status()).toBe(200);
  };
  await set(5_000);
  await open(page, "#/settings");
  await page.getByRole("button", { name: "Revert" }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("queue.jobs_max: 5000 → ");
  await set(6_000);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(dialog).toContainText(/Rejected: the settings have been changed since you read them, and their version is now \d+/);
  await dialog.getByRole("button", { name: "Close", exact: true }).last().click();
  await expect(page.locator("#config tbody tr", { hasText: "queue.jobs_max" })).toContainText("6,000");
  await set(null);
});

test.describe("on a tablet", () => {
  test.use({ viewport: { width: 820, height: 1_000 } });
  test("a table that is wider than the window keeps its buttons in sight", async ({ page }) => {
    for (const [hash, name] of [["#/cluster", "Drain: node 1"], ["#/settings", "Change: queue.jobs_max"]] as const) {
      await open(page, hash);
      const box = await page.getByRole("button", { name }).boundingBox();
      expect(box && box.x + box.width <= 820, name).toBe(true);
    }
  });
});

test("what a peer finds needs a person", async ({ page }) => {
  // Real ones here have room on their disks.
  const findings = [
    { node: 1, check: "disk", level: "warn", found: "4.0 GiB free", fix: "make room" },
    { node: 1, check: "raft", level: "ok", found: "leads", fix: "" },
  ].map((finding) => ({ ...finding, check_details: [], found_details: [], fix_details: [] }));
  await page.route("**/api/v1/findings", (route) =>
    route.fulfill({ json: { node: 1, wall_ms: Date.now(), findings }, headers: { "x-served-by": "1" } }),
  );
  await open(page, "#/cluster");
  await expect(page.getByText("node 1, disk: 4.0 GiB free")).toBeVisible();
  await expect(page.getByText("node 1, raft")).toBeHidden();
});

test("what an engine takes of its memory, and how hot its card is, stand at its peer", smoke, async ({ page }) => {
  // The engines here have no cards.
  const GIB = 2 ** 30;
  const vitals = [
    { memory_bytes: 19.5 * GIB, memory_total_bytes: 24 * GIB, celsius: 61 },
    { memory_bytes: 3 * GIB, memory_total_bytes: 0, celsius: 91 },
    { memory_bytes: 0, memory_total_bytes: 0, celsius: null },
  ];
  await page.route("**/api/v1/cluster", async (route) => {
    const response = await route.fetch();
    const told = (await response.json()) as { members: object[] };
    const members = told.members.map((member, at) => ({ ...member, engine: "flex cuda", ...vitals[at] }));
    return route.fulfill({ response, json: { ...told, members } });
  });
  await open(page, "#/cluster");
  const engines = page.locator('#members td[data-name="Engine"]');
  await expect(engines).toHaveText(["flex cuda19.5 GiB of 24.0 GiB, 61 °C", "flex cuda3.0 GiB, 91 °C", "flex cuda"]);
  // Cards slow down when they are as hot as the second.
  await expect(engines.locator(".bad")).toHaveText(["3.0 GiB, 91 °C"]);
});

test("a peer of an older version is told as one", async ({ page, tolerate }) => {
  tolerate(/status of 404/);
  for (const path of ["config/history", "trail", "findings"]) {
    await page.route(`**/api/v1/${path}*`, (route) =>
      route.fulfill({ status: 404, json: { error: { code: "not_found", message: "no path" } } }),
    );
  }
  await open(page, "#/cluster");
  await expect(page.locator("#trail")).toContainText("This node's version does not report this");
  await expect(page.getByRole("region", { name: "Members" }).first()).toBeVisible();
  await open(page, "#/settings");
  await expect(page.locator("#history")).toContainText("This node's version does not report this");
});

test("the queue is paused and resumed", async ({ page }) => {
  await open(page, "#/cluster");
  await page.locator("#queue").getByRole("button", { name: "Pause" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Reason").fill("new disks");
  await expect(dialog.locator("code")).toHaveText('atelier queue pause --reason "new disks"');
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(page.getByText("queue: paused since")).toBeVisible();
  await page.locator("#queue").getByRole("button", { name: "Resume" }).click();
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(page.getByText("queue: paused since")).toBeHidden();
  await open(page, "#/settings");
  await expect(page.locator("#history")).toContainText("queue.paused");
});

test("a member is drained and resumed, and the lead is handed over", async ({ page }) => {
  await open(page, "#/cluster");
  const members = page.locator("#members");
  const follower = members.locator("tbody tr").filter({ hasNot: page.getByText("leader", { exact: true }) }).last();
  const node = await follower.locator("th").textContent();
  await follower.getByRole("button", { name: /^Drain/ }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("The quorum is unchanged");
  await expect(dialog).toContainText("Job slots: ");
  await expect(dialog.locator("code")).toHaveText(`atelier member drain ${node}`);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  const row = members.locator("tbody tr").filter({ has: page.getByRole("rowheader", { name: node ?? "", exact: true }) });
  await expect(row).toContainText("draining");
  await row.getByRole("button", { name: /^Resume/ }).click();
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(row).not.toContainText("draining");
  await row.getByRole("button", { name: /^Make leader/ }).click();
  await expect(dialog.locator("code")).toHaveText(`atelier cluster transfer-leader --to ${node}`);
  await dialog.getByRole("button", { name: "Confirm" }).click();
  await expect(row.getByText("leader", { exact: true })).toBeVisible();
});
