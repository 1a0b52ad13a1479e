import type { Locator } from "@playwright/test";
import { peers, pidsByNode } from "./peers";
import { expect, open, smoke, state, test, unheard } from "./test";

/** Not so after an earlier try: a peer that was killed comes back as another process. */
function runs(pid: number | undefined): boolean {
  try {
    return pid !== undefined && process.kill(pid, 0);
  } catch {
    return false;
  }
}

test("a worker is killed while it draws, and its job ends on another node", smoke, async ({ page, context }) => {
  test.setTimeout(300_000);
  const pids = pidsByNode();
  await open(page);
  const served = page.locator(".served");
  await expect(served).toHaveText(/\d/);
  const own = Number(/\d+/.exec((await served.textContent()) ?? "")?.[0]);
  const watching = await context.newPage();
  await open(watching, "#/cluster");
  await page.bringToFront();
  // As many jobs as there are nodes: one of them is drawn by a node that does not serve this page.
  const rows: Locator[] = [];
  for (let job = 0; job < pids.size; job += 1) {
    // The form would split this into 16 jobs, each too short to be interrupted reliably.
    const data = { prompt: unheard(`worker loss ${job}`), steps: 50, count: 16 };
    await page.request.post(`${peers[0]}/api/v1/jobs`, { data });
    rows.push(page.locator("li[data-job]", { hasText: data.prompt }));
  }
  await page.reload();
  await page.getByText(/^Other active jobs/).click();
  for (let job = 0; job < pids.size; job += 1) {
    await page.getByRole("button", { name: `Follow: worker loss ${job}` }).click();
  }
  const drawnElsewhere = async () => {
    for (const row of rows) {
      const node = Number(/node (\d+), step/.exec((await state(row).textContent()) ?? "")?.[1] ?? 0);
      if (node !== own && runs(pids.get(node))) return { row, node };
    }
    return null;
  };
  const found: { row: Locator; node: number }[] = [];
  const look = async () => {
    const drawn = await drawnElsewhere();
    return found.push(...(drawn ? [drawn] : []));
  };
  await expect.poll(look, { timeout: 30_000, intervals: [100] }).toBeGreaterThan(0);
  const [lost] = found;
  if (!lost) throw new Error("the poll has found one");

  process.kill(pids.get(lost.node) ?? 0, "SIGKILL");
  // On a slow machine the other nodes would be busy until the one that was killed is there again.
  for (const row of rows.filter((row) => row !== lost.row)) {
    await page.request.delete(`${peers[0]}/api/v1/jobs/${await row.getAttribute("data-job")}`);
  }
  await watching.bringToFront();
  await expect(watching.getByText(`Node ${lost.node} is down`)).toBeVisible();
  await expect(watching.getByText(`node ${lost.node}, answers:`)).toBeHidden();
  await page.bringToFront();
  await expect(state(lost.row)).toHaveText(/^Done/, { timeout: 240_000 });
  await expect(lost.row.getByText(new RegExp(`^Nodes: ${lost.node} → \\d`))).toBeVisible();
  await expect(lost.row.locator(".tile")).toHaveCount(16);
});
