/** The gallery's retention, and its behaviour with a failing bucket. */

import { readdirSync, readFileSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "./gallery";
import { expect, ROLES } from "./production";

test("the page follows the cluster's retention", async ({ page, gallery, cluster, tolerate }) => {
  test.slow();
  tolerate(/status of 404/);
  // Tenants share the limit, so an earlier test's job could be the one that stays.
  await cluster.cli("job", "purge", "--phase", "succeeded,failed,cancelled", "--yes");
  await gallery.generate("old");
  await gallery.generate("new");
  await gallery.open("generate");
  await expect(gallery.cells).toHaveCount(2);
  try {
    await cluster.cli("config", "set", "retention.age_s=129600", "retention.jobs=1");
    await expect(page.getByText(/deleted after 36 hours, .* over 1 finished/)).toBeVisible();
    await expect(gallery.cells).toHaveText([/newExpires in 36 hours/], { timeout: 180_000 });
  } finally {
    await cluster.cli("config", "set", "retention.age_s=default", "retention.jobs=default");
  }
});

for (const role of ROLES) {
  test(`${role}: a bucket outage hides nothing else`, async ({
    page,
    gallery,
    cluster,
    tolerate,
  }) => {
    test.slow();
    tolerate(/status of 503/);
    const slow = { timeout: 60_000 };
    await gallery.purgeKept(await gallery.generate("purged", { keep: true }));
    await gallery.generate("fox", { keep: true });
    await gallery.generate("cat");
    await cluster.node("kill", "storage");
    try {
      await gallery.open(role);
      await expect(page.getByRole("alert")).toContainText("kept images may be missing", slow);
      await expect(gallery.cells).toHaveText([/cat/, /fox/]);
      await gallery.button("Kept").click();
      await expect(gallery.cells).toHaveText([/fox/], slow);
    } finally {
      await cluster.node("start", "storage");
    }
    await expect(gallery.cells).toHaveText([/fox/, /purged/], slow);
    await expect(page.getByRole("alert")).toHaveCount(0);
  });
}

test("a damaged entry is reported beside the others", async ({ page, gallery, cluster }) => {
  const damaged = await gallery.generate("damaged", { keep: true });
  await gallery.purgeKept(damaged);
  await gallery.purgeKept(await gallery.generate("intact", { keep: true }));
  // The test's MinIO stores its data beside the file that the node's configuration names.
  const config = readFileSync(join(cluster.directory, "peer-1.toml"), "utf8");
  const minio = dirname(config.match(/credentials_file = ['"](.*)['"]/)?.[1] ?? "");
  const results = join(minio, "data/atelier/results");
  const names = readdirSync(results, { recursive: true, encoding: "utf8" });
  const name = names.find((it) => it.includes(damaged.id) && it.endsWith("job.json"));
  const record = join(results, name ?? "missing");
  renameSync(record, `${record}.moved`);
  try {
    await gallery.open("generate");
    await expect(page.getByRole("alert")).toContainText(damaged.id);
    await expect(gallery.cells).toHaveText([/intact/]);
  } finally {
    renameSync(`${record}.moved`, record);
  }
});
